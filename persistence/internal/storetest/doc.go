// Package storetest has the helpers that the tests of persistence and of its parts share.
package storetest
