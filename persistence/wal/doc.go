// Package wal is the default log engine: a row of segment files. Package persistence opens it.
package wal
