package replica

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/resp/long"
)

// The encoding of AppendEntries (entries.go). Numbers are varints, and bytes follow their length.
//
//	request  protocol version, id and address of the sender, term, index and term of the entry
//	         before, commit index, number of entries, entries
//	entry    index, term, type, when it was proposed (ns since 1970, 0: unknown), data, extensions
//	answer   flags, term, last index, and with flagError the text of an error

// What an answer's first byte says.
const (
	flagSuccess     = 1 << iota // the log matches
	flagNoPause                 // do not wait before the next attempt
	flagError                   // the request was not handled
	answerFlags     = flagSuccess | flagNoPause | flagError
	maxHeaderBytes  = 1 << 10 // of an id, an address or an error
	entriesExpected = 64      // the most entries allocated before they are read
)

var errWire = errors.New("malformed AppendEntries")

// appendRequest encodes a request in one piece.
func appendRequest(b []byte, r *raft.AppendEntriesRequest) []byte {
	var out long.Parts
	encodeRequest(&out, r)
	b = long.Grow(b, out.Len())
	for part := range out.All {
		b = long.Append(b, part)
	}
	return b
}

// encodeRequest encodes a request. The data of large entries is not copied.
func encodeRequest(out *long.Parts, r *raft.AppendEntriesRequest) {
	b := binary.AppendUvarint(out.End, uint64(r.ProtocolVersion))
	b = appendPart(appendPart(b, r.ID), r.Addr)
	for _, n := range []uint64{
		r.Term, r.PrevLogEntry, r.PrevLogTerm, r.LeaderCommitIndex, uint64(len(r.Entries)),
	} {
		b = binary.AppendUvarint(b, n)
	}
	for _, e := range r.Entries {
		b = binary.AppendUvarint(b, e.Index)
		b = binary.AppendUvarint(b, e.Term)
		b = binary.AppendUvarint(b, uint64(e.Type))
		proposed := int64(0)
		if !e.AppendedAt.IsZero() {
			proposed = e.AppendedAt.UnixNano()
		}
		b = binary.AppendVarint(b, proposed)
		out.End = binary.AppendUvarint(b, uint64(len(e.Data)))
		out.Add(e.Data)
		b = appendPart(out.End, e.Extensions)
	}
	out.End = b
}

func appendPart(b, part []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(part))), part...)
}

// requestBytes is about how long a request gets.
func requestBytes(r *raft.AppendEntriesRequest) (n int) {
	for _, e := range r.Entries {
		n += len(e.Data) + len(e.Extensions)
	}
	return n
}

// wireReader reads numbers and bytes. After the first error everything reads as empty.
type wireReader struct {
	*bufio.Reader
	err error
}

func (r *wireReader) number() uint64 {
	if r.err != nil {
		return 0
	}
	n, err := binary.ReadUvarint(r.Reader)
	r.err = err
	return n
}

// part reads a length and that many bytes into a new slice. A wrong length costs no more than
// limit, since nothing else is allocated until the bytes have come.
func (r *wireReader) part(limit uint64) []byte {
	n := r.number()
	if n > limit {
		r.err = errWire
	}
	if n == 0 || r.err != nil {
		return nil
	}
	b := make([]byte, n)
	_, r.err = io.ReadFull(r, b)
	return b
}

// readRequest reads a request, or waits for it.
func readRequest(in *bufio.Reader) (*raft.AppendEntriesRequest, error) {
	r := wireReader{Reader: in}
	req := new(raft.AppendEntriesRequest)
	req.ProtocolVersion = raft.ProtocolVersion(r.number())
	req.ID, req.Addr = r.part(maxHeaderBytes), r.part(maxHeaderBytes)
	req.Term, req.PrevLogEntry, req.PrevLogTerm = r.number(), r.number(), r.number()
	req.LeaderCommitIndex = r.number()
	if n := r.number(); n > 0 {
		req.Entries = make([]*raft.Log, 0, min(n, entriesExpected))
		for range n {
			if r.err != nil {
				break
			}
			req.Entries = append(req.Entries, r.entry())
		}
	}
	return req, r.err
}

func (r *wireReader) entry() *raft.Log {
	e := &raft.Log{Index: r.number(), Term: r.number(), Type: raft.LogType(r.number())}
	if r.err == nil {
		var proposed int64
		if proposed, r.err = binary.ReadVarint(r.Reader); proposed != 0 {
			e.AppendedAt = time.Unix(0, proposed)
		}
	}
	e.Data, e.Extensions = r.part(persistence.MaxEntryBytes), r.part(persistence.MaxEntryBytes)
	return e
}

// appendAnswer encodes what the library, or the filter, has answered.
func appendAnswer(b []byte, a raft.RPCResponse) []byte {
	resp, _ := a.Response.(*raft.AppendEntriesResponse)
	if resp == nil {
		resp = new(raft.AppendEntriesResponse)
	}
	flags := byte(0)
	if resp.Success {
		flags |= flagSuccess
	}
	if resp.NoRetryBackoff {
		flags |= flagNoPause
	}
	if a.Error != nil {
		flags |= flagError
	}
	b = binary.AppendUvarint(binary.AppendUvarint(append(b, flags), resp.Term), resp.LastLog)
	if a.Error != nil {
		text := a.Error.Error()
		b = appendPart(b, []byte(text[:min(len(text), maxHeaderBytes)]))
	}
	return b
}

// readAnswer reads an answer. refused is the other side's error, err the connection's.
func readAnswer(in *bufio.Reader, resp *raft.AppendEntriesResponse) (refused, err error) {
	flags, err := in.ReadByte()
	if err != nil {
		return nil, err
	}
	if flags&^answerFlags != 0 {
		return nil, errWire
	}
	r := wireReader{Reader: in}
	*resp = raft.AppendEntriesResponse{
		RPCHeader: header(), Term: r.number(), LastLog: r.number(),
		Success: flags&flagSuccess != 0, NoRetryBackoff: flags&flagNoPause != 0,
	}
	if flags&flagError != 0 {
		refused = errors.New(string(r.part(maxHeaderBytes)))
	}
	return refused, r.err
}
