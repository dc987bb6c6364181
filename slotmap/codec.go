package slotmap

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
)

// encodedMap is a Map on disk and on the wire. Consecutive slots in the same state form one run.
type encodedMap struct {
	Level     Level     `json:"v"` // also the version of the format
	ClusterID string    `json:"cluster"`
	Version   uint64    `json:"version"`
	Epoch     uint64    `json:"epoch"`
	Fence     uint64    `json:"fence"`
	Nodes     []*Node   `json:"nodes"`
	Groups    []*Group  `json:"groups"`
	Slots     []slotRun `json:"slots,omitempty"`
	Libraries []Library `json:"libraries,omitempty"`
	Users     []*User   `json:"users,omitempty"`
	UsersAt   uint64    `json:"users_at,omitempty"`

	Migrations []*Migration `json:"migrations,omitempty"`
	Rebuilds   []Rebuild    `json:"rebuilds,omitempty"`
	Removed    []string     `json:"removed,omitempty"`
	Succeeded  []string     `json:"succeeded,omitempty"`

	SentinelMaster NodeID  `json:"sentinel_master,omitempty"`
	Pauses         []Pause `json:"pauses,omitempty"`
}

type slotRun struct {
	Range
	Group   GroupID `json:"group,omitempty"`
	Epoch   uint64  `json:"epoch,omitempty"`
	Since   uint64  `json:"since,omitempty"` // 0: the same as Epoch
	To      GroupID `json:"to,omitempty"`
	Handoff uint64  `json:"handoff,omitempty"`
	Came    uint64  `json:"came,omitempty"`

	ClaimFrom uint64 `json:"claim_from,omitempty"`
}

// MarshalJSON encodes the map; equal maps give equal bytes.
func (m *Map) MarshalJSON() ([]byte, error) {
	return json.Marshal(encodedMap{
		Level: m.Level, ClusterID: m.ClusterID, Version: m.Version, Epoch: m.Epoch, Fence: m.Fence,
		Nodes: m.nodes, Groups: m.groups, Slots: m.runs(), Libraries: m.libraries,
		Users: m.users, UsersAt: m.usersAt, Migrations: m.migrations,
		Rebuilds: m.rebuilds, Removed: m.removed, Succeeded: m.succeeded,
		SentinelMaster: m.sentinelMaster, Pauses: m.pauses,
	})
}

// runs returns the runs of equal slots, omitting slots that have the zero value.
func (m *Map) runs() []slotRun {
	var out []slotRun
	for s, r := range m.slotRuns() {
		if s == (slot{}) {
			continue
		}
		run := slotRun{Range: r, Group: s.owner, Epoch: s.epoch, To: s.to,
			Handoff: s.handoff, Came: s.came, ClaimFrom: s.claimFrom}
		if s.since != s.epoch {
			run.Since = s.since
		}
		out = append(out, run)
	}
	return out
}

func (r slotRun) slot() slot {
	since := cmp.Or(r.Since, r.Epoch)
	return slot{
		owner: r.Group, since: since, epoch: r.Epoch, to: r.To, handoff: r.Handoff, came: r.Came,
		claimFrom: r.ClaimFrom,
	}
}

// Decode reads an encoded map and checks it. Bytes with unknown fields, or that make no sound map,
// are ErrCodec; a map of a higher level than this build knows is ErrLevel too.
func Decode(b []byte) (*Map, error) {
	var e encodedMap
	if err := strict(b, &e); err != nil || e.Level > NewestLevel {
		return nil, tooNew(b, err)
	}
	d := &draft{Map: Map{
		ClusterID: e.ClusterID, Version: e.Version, Epoch: e.Epoch, Fence: e.Fence, Level: e.Level,
		nodes: e.Nodes, groups: e.Groups, users: e.Users, usersAt: e.UsersAt,
		migrations: e.Migrations, rebuilds: e.Rebuilds, removed: e.Removed, succeeded: e.Succeeded,
		sentinelMaster: e.SentinelMaster, pauses: e.Pauses,
	}}
	d.setLibraries(e.Libraries)
	for _, run := range e.Slots {
		if !run.valid() {
			return nil, fmt.Errorf("%w: %w: %d-%d", ErrCodec, ErrBadRange, run.Start, run.End)
		}
		for i := range SlotsOf([]Range{run.Range}) {
			*d.editSlot(i) = run.slot()
		}
	}
	return d.decoded()
}

// tooNew returns the error for a map that could not be decoded: ErrLevel if the map's level is
// above those that this build knows, otherwise err.
func tooNew(b []byte, err error) error {
	var head struct {
		Level Level `json:"v"`
	}
	if json.Unmarshal(b, &head) == nil && head.Level > NewestLevel {
		return fmt.Errorf("%w: %w", ErrCodec, CheckLevel(head.Level, NewestLevel))
	}
	return err
}

func (d *draft) decoded() (*Map, error) {
	d.reindex()
	m := d.Map
	if err := m.Check(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCodec, err)
	}
	return &m, nil
}

// UnmarshalJSON makes a Map a field of other JSON values; use Decode for a map by itself.
func (m *Map) UnmarshalJSON(b []byte) error {
	decoded, err := Decode(b)
	if err != nil {
		return err
	}
	*m = *decoded
	return nil
}

// EncodeChange encodes a change; the caller's envelope carries version and checksum.
func EncodeChange(c Change) ([]byte, error) { return json.Marshal(c) }

// DecodeChange reads an encoded change. A kind or a field that this build does not know is an
// error: ErrUnknownKind, ErrCodec.
func DecodeChange(b []byte) (Change, error) {
	var c Change
	if err := strict(b, &c); err != nil {
		return Change{}, err
	}
	if !c.Kind.Known() {
		return Change{}, fmt.Errorf("%w: %q", ErrUnknownKind, c.Kind)
	}
	return c, nil
}

// strict decodes exactly one JSON value without unknown fields.
func strict(b []byte, into any) error {
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.DisallowUnknownFields()
	if err := dec.Decode(into); err != nil {
		return fmt.Errorf("%w: %w", ErrCodec, err)
	}
	if _, err := dec.Token(); err != io.EOF {
		return fmt.Errorf("%w: more after the end", ErrCodec)
	}
	return nil
}
