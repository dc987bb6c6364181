package resp

import (
	"slices"
	"strings"
)

// Texts of the errors that clients see, as Writer.Error takes them: the code
// first, no '-'. Those that name something are formats for Writer.Errorf, and
// say so by their name's end (F). They are Redis' own words where Redis has the
// error; client libraries match on the first word, and some on the whole.

// Errors of arguments and values.
const (
	ErrWrongType         = "WRONGTYPE Operation against a key holding the wrong kind of value"
	ErrSyntax            = "ERR syntax error"
	ErrNoSuchKey         = "ERR no such key"
	ErrSameObject        = "ERR source and destination objects are the same"
	ErrIndexRange        = "ERR index out of range"
	ErrNotInteger        = "ERR value is not an integer or out of range"
	ErrNotFloat          = "ERR value is not a valid float"
	ErrOutOfRange        = "ERR value is out of range"
	ErrNotPositive       = "ERR value is out of range, must be positive"
	ErrOffsetRange       = "ERR offset is out of range"
	ErrOverflow          = "ERR increment or decrement would overflow"
	ErrDecrOverflow      = "ERR decrement would overflow"
	ErrNaNOrInfinity     = "ERR increment would produce NaN or Infinity"
	ErrScoreNaN          = "ERR resulting score is not a number (NaN)"
	ErrWeightNotFloat    = "ERR weight value is not a float"
	ErrHashNotInteger    = "ERR hash value is not an integer"
	ErrHashNotFloat      = "ERR hash value is not a float"
	ErrMinMaxNotFloat    = "ERR min or max is not a float"
	ErrMinMaxNotString   = "ERR min or max not valid string range item"
	ErrStringTooLong     = "ERR string exceeds maximum allowed size (proto-max-bulk-len)"
	ErrBitNotInteger     = "ERR bit is not an integer or out of range"
	ErrBitOffset         = "ERR bit offset is not an integer or out of range"
	ErrBitArgument       = "ERR The bit argument must be 1 or 0."
	ErrInvalidCursor     = "ERR invalid cursor"
	ErrTimeoutNotFloat   = "ERR timeout is not a float or out of range"
	ErrTimeoutNotInteger = "ERR timeout is not an integer or out of range"
	ErrTimeoutNegative   = "ERR timeout is negative"
	ErrCountNotPositive  = "ERR COUNT must be > 0"
	ErrPayload           = "ERR DUMP payload version or checksum are wrong"
	ErrInvalidExpireF    = "ERR invalid expire time in '%s' command"
	ErrNumKeys           = "ERR numkeys should be greater than 0"
	ErrNumKeysTooBig     = "ERR Number of keys can't be greater than number of args"
	ErrNumKeysNegative   = "ERR Number of keys can't be negative"
	ErrBusyKey           = "BUSYKEY Target key name already exists."
	ErrDBIndex           = "ERR DB index is out of range"
)

// Errors of dispatch: the command did not run.
const (
	ErrUnknownCommandF    = "ERR unknown command '%s', with args beginning with: %s"
	ErrUnknownSubcommandF = "ERR unknown subcommand '%s'. Try %s HELP."
	ErrWrongArityF        = "ERR wrong number of arguments for '%s' command"
	ErrLevel              = "ERR not all nodes of this cluster are known to run a version that " +
		"has this; see cluster_level_waits_for in CLUSTER INFO"
	ErrNoAuth     = "NOAUTH Authentication required."
	ErrWrongPass  = "WRONGPASS invalid username-password pair or user is disabled."
	ErrNoPassword = "ERR AUTH <password> called without any password configured for the " +
		"default user. Are you sure your configuration is correct?"
	ErrNoProto         = "NOPROTO unsupported protocol version"
	ErrProtoNotInteger = "ERR Protocol version is not an integer or out of range"
	ErrOOM             = "OOM command not allowed when used memory > 'maxmemory'."
	ErrOOMLimit        = "OOM command not allowed when used memory is near the memory limit of the " +
		"process (its container's, or GOMEMLIMIT)."
	ErrDiskFull = "MISCONF Errors writing to the log: No space left on device. " +
		"Commands that may modify the data set are disabled until there is space again."
	ErrReadOnlyReplica = "READONLY You can't write against a read only replica."
	ErrSubscribedOnlyF = "ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / " +
		"PING / QUIT / RESET are allowed in this context"
	ErrSyntaxHelpF = "ERR unknown subcommand or wrong number of arguments for '%s'. Try " +
		"%s HELP."
)

// Errors of transactions.
const (
	ErrNestedMulti         = "ERR MULTI calls can not be nested"
	ErrExecWithoutMulti    = "ERR EXEC without MULTI"
	ErrDiscardWithoutMulti = "ERR DISCARD without MULTI"
	ErrWatchInsideMulti    = "ERR WATCH inside MULTI is not allowed"
	ErrExecAbort           = "EXECABORT Transaction discarded because of previous errors."
	ErrNotInMulti          = "ERR Command not allowed inside a transaction"
)

// Errors of scripts.
const (
	ErrNoScript   = "NOSCRIPT No matching script. Please use EVAL."
	ErrBusyScript = "BUSY Redis is busy running a script. You can only call SCRIPT KILL or " +
		"SHUTDOWN NOSAVE."
	ErrBusyFunction = "BUSY Redis is busy running a script. You can only call FUNCTION KILL or " +
		"SHUTDOWN NOSAVE."
	ErrNotBusy      = "NOTBUSY No scripts in execution right now."
	ErrNoFunction   = "ERR Function not found"
	ErrScriptNoCall = "ERR This Redis command is not allowed from script"

	ErrScriptAtReplica = "READONLY Can not run script with write flag on readonly replica."
)

// Errors of the cluster. Each but ErrIndeterminate says that the command
// certainly did not run: client libraries retry on these words by themselves.
const (
	ErrCrossSlot          = "CROSSSLOT Keys in request don't hash to the same slot"
	ErrTryAgain           = "TRYAGAIN Multiple keys request during rehashing of slot"
	ErrClusterDown        = "CLUSTERDOWN The cluster is down"
	ErrClusterDownReads   = "CLUSTERDOWN The cluster is down and only accepts read commands"
	ErrSlotNotServed      = "CLUSTERDOWN Hash slot not served"
	ErrLoading            = "LOADING Redis is loading the dataset in memory"
	ErrEntryLooked        = "TRYAGAIN The writes before this one have looked at too many elements."
	ErrServedLooked       = "TRYAGAIN The clients before this one have looked at too many elements."
	ErrMovedF             = "MOVED %d %s:%d" // slot, host, port
	ErrMoveInCluster      = "ERR MOVE is not allowed in cluster mode"
	ErrSelectInCluster    = "ERR SELECT is not allowed in cluster mode"
	ErrUnblockedNewMaster = "UNBLOCKED force unblock from blocking operation, instance state " +
		"changed (master -> replica?)"
	ErrHeld = "TRYAGAIN This master is held before an entry at which its process dies. " +
		"Restart it with more memory, or give the entry up with redoubt-cluster recover " +
		"(CLUSTER RECOVER)"
	ErrUnblockedByClient = "UNBLOCKED client unblocked via CLIENT UNBLOCK"
)

// Errors of an op across masters that exceeds a limit. It has had no effect.
const (
	ErrCrossLarge = "ERR across masters a request may have 16 MiB, and at one master write 32 MiB " +
		"and read 64 MiB" + useHashTags
	ErrCrossCopies = "ERR this command would copy more than 8 MiB between masters" + useHashTags
	ErrCrossLong   = "ERR a script or transaction across masters may run for 1 second" + useHashTags

	useHashTags = "; nothing was done. Keys with the same hash tag, as in {user1}:name and " +
		"{user1}:mail, have one master and no such limit"
)

// Errors of forwarded commands. The command did not run.
const (
	ErrNoMaster = "NOTRUN no master was reached within standalone-timeout; this command did " +
		"not run and may be sent again"
	ErrNoOwner   = "NOTRUN no master owns the hash slot of this key; see CLUSTER ADDSLOTS"
	ErrStopping  = "NOTRUN this node is stopping; this command did not run"
	ErrDismissed = "ERR the command was not run: this connection is being closed"
	ErrTooLarge  = "ERR this command, or one that was sent with it, is too large to be forwarded"
)

// IsRefusal reports whether an error is one of ours on which a client library may send a whole
// pipeline again. It compares texts, not codes: a script may write, and then return any code.
func IsRefusal(text []byte) bool {
	return slices.ContainsFunc([]string{
		ErrTryAgain, ErrEntryLooked, ErrServedLooked, ErrClusterDown, ErrClusterDownReads,
		ErrSlotNotServed, ErrLoading, ErrHeld, ErrReadOnlyReplica, ErrScriptAtReplica,
	}, func(refusal string) bool {
		return len(text) >= len(refusal) && string(text[:len(refusal)]) == refusal
	})
}

// NotRunFor returns the error that replaces a refusal in a pipeline of which other commands may
// have run. It leaves out the refusal's code, so that no library retries on it.
func NotRunFor(refusal string) string {
	_, why, _ := strings.Cut(refusal, " ")
	return "NOTRUN this command of the pipeline did not run and may be sent again: " + why
}

// ErrIndeterminate is the answer when the outcome of a write is unknown: it was
// handed to the log, and it may have been applied, or may yet be. It is never
// used for a command that certainly did not run, nor any other error for one
// that may have.
const ErrIndeterminate = "INDETERMINATE the write may or may not have been applied"

// Errors of a command that met a bug of ours and panicked. The node's log has more.
const (
	ErrPanicked      = "ERR internal error, nothing of this was done; see the node's log"
	ErrReplyPanicked = "ERR internal error, this was done, but its reply is lost; see the " +
		"node's log"
	ErrInternal = "ERR internal error; see the node's log" // of a command of the frontend
)

// ErrorText returns what a client is told of an error: its text, prefixed with ERR unless it starts
// with an error code already.
func ErrorText(err error) string {
	text := err.Error()
	if startsWithCode(text) {
		return text
	}
	return "ERR " + text
}

// startsWithCode reports whether a text starts with a word of capitals, and not only with a
// sentence's first letter.
func startsWithCode(text string) bool {
	code, _, _ := strings.Cut(text, " ")
	return len(code) > 1 && strings.IndexFunc(code,
		func(r rune) bool { return r < 'A' || r > 'Z' }) < 0
}

// ExecAbortFor is the error of a transaction that was discarded because of another error.
func ExecAbortFor(text string) string {
	return "EXECABORT Transaction discarded because of: " + strings.TrimPrefix(text, "ERR ")
}
