// Package memstore is a persistence.Storage in memory, for tests in virtual time. It can crash,
// lose power, fail writes and flip bits. No node imports it.
package memstore
