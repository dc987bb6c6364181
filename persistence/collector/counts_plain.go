//go:build go1.28 || plainruntime

package collector

// newCounter returns a function that sees no collection, so that nothing waits for one. The number
// of pauses in a collection is no promise of Go's.
func newCounter() func() counts { return func() counts { return counts{} } }
