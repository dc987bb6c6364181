// Package boltlog is the log engine boltdb: one file of bbolt. Package persistence opens it.
package boltlog
