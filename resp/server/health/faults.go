package health

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// The findings about single nodes, from their reports.

const (
	// A disk is low when it has no room for lowDiskSnapshots more snapshots, or under lowDiskBytes.
	lowDiskSnapshots = 2
	lowDiskBytes     = 256 << 20
	// lowMemoryPercent is how much the keys may take of what a limit leaves them without a finding.
	lowMemoryPercent = 90
	// certificateNotice is how long before its end a certificate is a finding.
	certificateNotice = 14 * 24 * time.Hour
	// maxTimeAheadSeconds is how far a group's log time may be ahead without a finding.
	maxTimeAheadSeconds = 1
	// maxIntentMillis is how long slots may wait for a batch without a finding.
	maxIntentMillis = 5000
)

// fault adds a finding about one node. The text follows the node's address.
func (j *judge) fault(code Code, id slotmap.NodeID, next, format string, args ...any) {
	j.add(Finding{Code: code, Nodes: []slotmap.NodeID{id}, Next: next,
		Text: j.addr(id) + " " + fmt.Sprintf(format, args...)})
}

func (j *judge) findFaults() {
	clocks := map[slotmap.NodeID]float64{} // each member of a group tells of the same ones
	for _, n := range j.s.Nodes {
		if n.Report == nil {
			continue
		}
		j.findDiskFaults(n.ID, n.Report)
		j.findMemoryFaults(n.ID, n.Report)
		j.findCertificates(n.ID, n.Report)
		for _, r := range n.Report.Replicas {
			j.findMemberFaults(n.ID, &r)
			maps.Copy(clocks, r.WrongClocks)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(clocks)) {
		j.fault(WrongClock, id, "Set it right, before a second one fails",
			"has a clock that is %+.0f seconds from the median of its group", clocks[id])
	}
	for _, m := range j.s.Migrations {
		if to := j.s.Group(m.To); to != nil && m.Problem != "" {
			j.fault(MigrationStuck, j.master(to), "It tries again. Mend the cause, or cancel it",
				"fails to fetch the keys of migration %s: %s", m.ID, m.Problem)
		}
	}
	for _, p := range j.Map.Pauses() {
		j.add(Finding{Code: ExpiryPaused, Text: "No key expires, because of the pause " + p.Name,
			Next: fmt.Sprintf("It ends %d s after the program that renews it", p.Seconds)})
	}
	if len(j.Behind) > 0 {
		text := fmt.Sprintf("The cluster stays at level %d because of %s", j.Map.Level,
			j.addrs(j.Behind))
		if slices.Contains(j.Behind, j.s.Metadata.Leader) { // it knows no higher level, and asks nobody
			text += ", and perhaps others"
		}
		j.add(Finding{Code: UpgradePending, Nodes: j.Behind, Text: text,
			Next: "Upgrade the nodes with an older release, or remove them"})
	}
}

func (j *judge) findDiskFaults(id slotmap.NodeID, r *Report) {
	const freeSpace = "Free space in its data directory, or enlarge the disk"
	switch free := r.Disk.FreeBytes; {
	case r.Disk.Full:
		j.fault(DiskFull, id, freeSpace, "has a full disk")
	case free >= 0 && free < max(lowDiskBytes, lowDiskSnapshots*r.Usage.MemoryBytes):
		j.fault(DiskLow, id, freeSpace, "has only %d MiB of free space, for %d MiB of keys", free>>20,
			r.Usage.MemoryBytes>>20)
	}
	if slices.ContainsFunc(r.Replicas, func(r Replica) bool { return r.Stalled }) {
		j.fault(DiskHangs, id, "Check the disk, and replace the node if it fails",
			"waits for a write to its disk")
	}
	var slowMillis int64
	for _, member := range r.Replicas {
		slowMillis = max(slowMillis, member.SlowMillis)
	}
	if slowMillis > 0 {
		j.fault(DiskSlow, id, "Give it a faster disk, or raise cluster-node-timeout on all nodes",
			"takes %d ms or more for a write to its disk, so failovers that need its vote are slow",
			slowMillis)
	}
	if r.Disk.SnapshotFailed && r.Ready { // a replica that catches up cannot take one
		j.fault(SnapshotFailed, id, "Mend what the node logs, and send it BGSAVE",
			"has failed to write a snapshot or its RDB file")
	}
	if n := r.Disk.SetAsideStores; n > 0 {
		j.fault(StoresSetAside, id, "They are in set-aside/ in its data directory. "+
			"Remove them if the cluster has all its data, else import them",
			"has set aside stores that may be last copies: %d", n)
	}
}

func (j *judge) findMemoryFaults(id slotmap.NodeID, r *Report) {
	switch l, keys := r.Limit, r.Usage.MemoryBytes; {
	case l.Short:
		j.fault(MemoryLimit, id, "Raise the limit on all nodes of its group, or delete keys",
			"is near its memory limit of %d MiB, with %d MiB of keys: as a master it answers OOM",
			l.Bytes>>20, keys>>20)
	case l.KeyBytes > 0 && keys > l.KeyBytes/100*lowMemoryPercent:
		j.fault(MemoryLimit, id,
			"Raise the limit on all nodes of its group, delete keys, or set a maxmemory that fits",
			"has %d MiB of keys, and its memory limit of %d MiB leaves them %d MiB",
			keys>>20, l.Bytes>>20, l.KeyBytes>>20)
	}
}

func (j *judge) findCertificates(id slotmap.NodeID, r *Report) {
	for _, c := range r.Certificates {
		left, ends := c.Expires.Sub(r.Time), "expires"
		if left <= 0 {
			ends = "has expired"
		}
		if left < certificateNotice {
			j.fault(CertificateEnds, id, "Renew the file, and load it with CONFIG SET "+c.Directive,
				"has a certificate in %s that %s at %s", c.Directive, ends,
				c.Expires.UTC().Format(time.RFC3339))
		}
	}
}

// addAcross sums up the batches across masters, and finds the intents that have lasted too long.
func (j *judge) addAcross() {
	for _, r := range j.Reports {
		j.s.Across.Batches += r.Usage.CrossBatches
		j.s.Across.Aborts += r.Usage.CrossAborts
	}
	for _, g := range j.s.Groups {
		r := j.Reports[g.Leader]
		if r == nil || r.Replica(g.ID) == nil {
			continue
		}
		in := r.Replica(g.ID).Intent
		if j.s.Across.PendingSlots += in.Slots; in.Millis <= maxIntentMillis {
			continue
		}
		anchor := "group " + string(in.Anchor)
		if known := j.s.Group(in.Anchor); known != nil {
			anchor = j.name(known)
		}
		j.fault(SlotsPending, g.Leader,
			"Start the nodes of that group, mend the network to them, or recover the group",
			"has waited for %d s to hear from %s whether a batch across masters is committed; "+
				"slots that it cannot serve meanwhile: %d", in.Millis/1000, anchor, in.Slots)
	}
}

func (j *judge) findMemberFaults(id slotmap.NodeID, r *Replica) {
	if r.Held != 0 {
		j.fault(MemberHeld, id, "Upgrade it, or recover the group",
			"is held before entry %d, at which its process died again and again", r.Held)
	}
	if r.Mismatches > 0 {
		j.fault(MembersDiffer, id, "Send CLUSTER VERIFY, and report this",
			"has found that the members of its group differ; times: %d", r.Mismatches)
	}
	if r.Panics > 0 {
		j.fault(CommandPanicked, id, "Report this with the node's log",
			"has undone commands that ran into a bug: %d", r.Panics)
	}
	if r.Leading && r.TimeAheadSeconds > maxTimeAheadSeconds {
		j.fault(LogTimeAhead, id, "Set the clocks right, and import nothing meanwhile",
			"leads a group whose log time is %.0f seconds ahead, so EXPIREAT comes early",
			r.TimeAheadSeconds)
	}
	if r.Indeterminate > 0 {
		j.fault(Indeterminate, id, "If this repeats, look for overloaded disks or a bad network",
			"has lately not learned the outcome of writes: %d", r.Indeterminate)
	}
}
