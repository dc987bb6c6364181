package aof

import (
	"bytes"
	"slices"
)

// A server takes more from its append-only file, and from its master, than from a client. Rewrite
// turns such commands into those of a client, for the replay of files and for a live migration.
// Commands that move slots stay as they are: the two treat them differently.

// Rewrite returns a command that a server has written in the form in which Redoubt takes it, or
// nil if it changes nothing that Redoubt keeps. It may reuse args. Most commands stay as they are.
//
// Redis 8.6 remembers the ids that producers give to XADD, to drop duplicates. The entries are
// kept, and that memory is not.
func Rewrite(args [][]byte) [][]byte {
	switch name := args[0]; {
	case is(name, "XADD"), is(name, "XTRIM"):
		return withClientOptions(args)
	case is(name, "SET"):
		return withOneCondition(args)
	case is(name, "RESTORE-ASKING"):
		args[0] = name[:len("RESTORE")]
	case is(name, "XCFGSET"), is(name, "XIDMPRECORD"):
		return nil
	}
	return args
}

// withClientOptions removes options of XADD and XTRIM:
//   - LIMIT. A server replaces "~" and the threshold by "=" and what it has trimmed to. It leaves
//     LIMIT in the command, and ignores it when it reads that.
//   - IDMP and IDMPAUTO. A server writes the id of each entry that it has added, so a command that
//     still leaves the id open was a duplicate.
func withClientOptions(args [][]byte) [][]byte {
	hasProducer := false
	for at := 2; at < len(args); {
		switch word := args[at]; {
		case is(word, "IDMP") && at+3 < len(args):
			args, hasProducer = slices.Delete(args, at, at+3), true
		case is(word, "IDMPAUTO") && at+2 < len(args):
			args, hasProducer = slices.Delete(args, at, at+2), true
		case is(word, "LIMIT") && at+1 < len(args):
			args = slices.Delete(args, at, at+2)
		case is(word, "MAXLEN"), is(word, "MINID"):
			if at += 2; at <= len(args) && (is(args[at-1], "=") || is(args[at-1], "~")) {
				at++
			}
		case is(word, "NOMKSTREAM"), is(word, "KEEPREF"), is(word, "DELREF"), is(word, "ACKED"):
			at++
		case hasProducer && is(word, "*"):
			return nil
		default:
			return args
		}
	}
	return args
}

// withOneCondition removes NX and XX behind a comparison of SET, where Redis 8 overlooks them.
func withOneCondition(args [][]byte) [][]byte {
	compares := false
	for at := 3; at < len(args); at++ {
		switch word := args[at]; {
		case is(word, "IFEQ"), is(word, "IFNE"), is(word, "IFDEQ"), is(word, "IFDNE"):
			compares = true
			at++
		case compares && (is(word, "NX") || is(word, "XX")):
			args = slices.Delete(args, at, at+1)
			at--
		}
	}
	return args
}

func is(word []byte, name string) bool {
	return len(word) == len(name) && bytes.EqualFold(word, []byte(name))
}
