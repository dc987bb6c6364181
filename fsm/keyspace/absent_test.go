package keyspace

import "testing"

// A key that has expired for its watcher is still stored, and a write may renew it.
func TestAbsentKeyAppears(t *testing.T) {
	key := []byte("k")
	for name, s := range map[string]struct {
		change  func(d *Dict)
		appears bool
	}{
		"put":         {func(d *Dict) { d.PutString(key, key, 0) }, true},
		"renewed":     {func(d *Dict) { d.SetExpire(key, 0) }, true},
		"changed":     {func(d *Dict) { d.Touch(key) }, true},
		"deleted":     {func(d *Dict) { d.Delete(key) }, false},
		"another key": {func(d *Dict) { d.PutString([]byte("l"), key, 0) }, false},
	} {
		all, absent := New(), &AbsentKeys{}
		all.ReportTo(absent)
		d := all.Slot(0).Make(0)
		d.PutString(key, key, 1)
		watch, elsewhere := absent.Watch(0, key), absent.Watch(1, key)
		s.change(d)
		if watch.Appeared() != s.appears || elsewhere.Appeared() {
			t.Errorf("%s: %t, and %t in another database", name, watch.Appeared(), elsewhere.Appeared())
		}
	}
}
