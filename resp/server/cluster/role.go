package cluster

import (
	"strconv"

	"github.com/redoubtdb/redoubt/resp"
)

// Role is this node's part in the replication of its group, as ROLE and INFO replication show it.
type Role struct {
	Master     bool
	MasterHost string // of a replica: its master's client address; "" and 0 unknown
	MasterPort int
	Replicas   []Replica // of a master: those in the map that are online, or not marked as failed
	Status     ReplicationStatus
}

// Replica is a replica with its client address.
type Replica struct {
	Host string
	Port int
	ReplicaStatus
}

// Role returns this node's role.
func (h *Handler) Role() Role { return h.glance().role(h.node.Data().Replication()) }

// Master reports whether this node is a master. It allocates less than Role.
func (h *Handler) Master() bool {
	v := h.glance()
	me := v.Node(v.self)
	return me == nil || v.isMaster(me)
}

func (v *view) role(status ReplicationStatus) Role {
	me := v.Node(v.self)
	if me != nil && !v.isMaster(me) {
		r := Role{Status: status}
		if master := v.Node(v.masterOf(me)); master != nil {
			r.MasterHost, r.MasterPort = master.ClientHost(), master.ClientPort()
		}
		return r
	}
	r := Role{Master: true, Status: status}
	for _, s := range status.Replicas {
		if n := v.find(s.Node); n != nil && s.Node != v.self && (s.Online || !n.Failed) {
			r.Replicas = append(r.Replicas, Replica{n.ClientHost(), n.ClientPort(), s})
		}
	}
	return r
}

// Write is the reply of ROLE:
//
//	["master", offset, [[replica host, port, offset], ...]]
//	["slave", master host, port, state, offset]
func (r *Role) Write(w *resp.Writer) {
	if !r.Master {
		w.Array(5)
		w.BulkString("slave")
		w.BulkString(r.MasterHost)
		w.Int(int64(r.MasterPort))
		w.BulkString(r.link())
		w.Int(int64(r.Status.Offset))
		return
	}
	w.Array(3)
	w.BulkString("master")
	w.Int(int64(r.Status.Offset))
	w.Array(len(r.Replicas))
	for _, replica := range r.Replicas {
		w.Array(3)
		w.BulkString(replica.Host)
		w.BulkInt(int64(replica.Port))
		w.BulkString(strconv.FormatUint(replica.Offset, 10))
	}
}

// link is the state of a replica's connection to its master.
func (r *Role) link() string {
	switch {
	case r.Status.Syncing:
		return "sync"
	case r.Status.LinkUp:
		return "connected"
	}
	return "connect"
}
