package identity

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/crc64"
	"io/fs"
	"slices"

	"github.com/redoubtdb/redoubt/persistence"
)

// What a stamp is, in a handshake and in the file. copies.go tells what it is for.

// stampsFile is in the data directory. Without it a node has no runs, and no records of its peers.
const stampsFile = "stamps"

// maxRuns is how many of its runs a node remembers.
const maxRuns = 64

// run is one process of a node, with the count that the node had reached in it.
type run struct {
	ID    uint64 `json:"run"` // random, and never 0
	Count uint64 `json:"count"`
}

// The sizes in an encoded stamp.
const (
	headBytes = 16 // process and replaced
	runBytes  = 16
)

// stamp is what a process says of itself.
type stamp struct {
	process uint64 // the id of its run; 0: it has sent no stamp
	runs    []run  // those in its file, oldest first; its own is the last once it is counted

	// replaced is hashOf the incarnation whose place the cluster has given to this one; 0: none.
	replaced uint64
}

func hashOf(incarnation string) uint64 {
	return crc64.Checksum([]byte(incarnation), crc64.MakeTable(crc64.ISO))
}

// last is what a peer records of the stamp; the zero run if it has none.
func (s stamp) last() run {
	if len(s.runs) == 0 {
		return run{}
	}
	return s.runs[len(s.runs)-1]
}

// continues reports whether the process has all that a peer has seen of its node. A record that is
// older than all remembered runs cannot tell, and passes.
func (s stamp) continues(seen run) bool {
	if i := slices.IndexFunc(s.runs, func(r run) bool { return r.ID == seen.ID }); i >= 0 {
		return s.runs[i].Count >= seen.Count
	}
	return seen == run{} || len(s.runs) == maxRuns && seen.Count < s.runs[0].Count
}

// raised returns the stamp with the next count.
func (s stamp) raised() stamp {
	next, runs := run{s.process, s.last().Count + 1}, slices.Clone(s.runs)
	if s.last().ID == s.process {
		runs = runs[:len(runs)-1]
	}
	runs = append(runs, next)
	return stamp{process: s.process, runs: runs[max(0, len(runs)-maxRuns):]}
}

func (s stamp) encode() []byte {
	b := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, s.process), s.replaced)
	for _, r := range s.runs {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, r.ID), r.Count)
	}
	return b
}

func decodeStamp(b []byte) (s stamp, err error) {
	if len(b) == 0 {
		return s, nil
	}
	if size := len(b) - headBytes; size < 0 || size%runBytes != 0 || size > maxRuns*runBytes {
		return s, errors.New("malformed stamp")
	}
	s.process, s.replaced = binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])
	for r := range slices.Chunk(b[headBytes:], runBytes) {
		s.runs = append(s.runs, run{binary.BigEndian.Uint64(r), binary.BigEndian.Uint64(r[8:])})
	}
	return s, nil
}

// storedStamps is the content of stampsFile.
type storedStamps struct {
	Runs  []run          `json:"runs"`
	Peers map[string]run `json:"peers"` // by server id
	Sum   uint32         `json:"sum"`
}

func (f storedStamps) sum() uint32 {
	return crc32.Checksum(fmt.Append(nil, f.Runs, f.Peers), crc32.MakeTable(crc32.Castagnoli))
}

func loadStamps(s FileReader) (f storedStamps, err error) {
	b, err := s.ReadFile(stampsFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return f, nil
	case err != nil:
		return f, fmt.Errorf("reading %s in the data directory: %w", stampsFile, err)
	case json.Unmarshal(b, &f) != nil || f.Sum != f.sum():
		return f, fmt.Errorf("%s in the data directory is damaged: %s. Otherwise stop all nodes, "+
			"and remove that file on each of them", stampsFile, startOver(s))
	}
	return f, nil
}

func saveStamps(s persistence.Storage, f storedStamps) error {
	f.Sum = f.sum()
	b, err := json.Marshal(f)
	if err != nil {
		return err
	}
	return s.WriteFile(stampsFile, b)
}
