package config

import "testing"

// The keys may take the lower of maxmemory and what fits into the process's limit.
func TestKeysMax(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		maxmemory, limit uint64
		want             int64
		byLimit          bool
	}{
		{0, 0, 0, false}, {500, 0, 500, false}, {500, 1000, 500, false}, {600, 1000, 600, false},
		{601, 1000, 600, true}, {0, 1000, 600, true}, {0, 128, 32, true}, {0, 64, 16, true},
	} {
		m := Memory{Max: c.maxmemory * mib, Limit: MemoryLimit{Bytes: c.limit * mib}}
		if got, byLimit := m.KeysMax(); got != c.want*mib || byLimit != c.byLimit {
			t.Errorf("%+v: %d, %v", c, got, byLimit)
		}
	}
}

// Unless maxmemory-clients says otherwise, the clients cannot fill the process's limit.
func TestClientsLimit(t *testing.T) {
	limit := MemoryLimit{Bytes: 1 << 30}
	for m, want := range map[Memory]int64{
		{}: 4 << 30, {Limit: limit}: 1 << 28, {Limit: limit, ClientsMax: 1 << 29}: 1 << 29,
	} {
		if got := m.ClientsLimit(); got != want {
			t.Errorf("%+v: %d, want %d", m, got, want)
		}
	}
}

// The limit is no directive, so CONFIG SET must carry it over.
func TestMemoryLimitOutlastsSet(t *testing.T) {
	cfg, _, err := Parse(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	live, limit := NewLive(cfg), MemoryLimit{Bytes: 1 << 30, Short: true}
	live.SetMemoryLimit(limit)
	err = live.Set([][2]string{{"maxmemory", "1mb"}}, SetOptions{}, nil)
	if got := live.Load().Memory; err != nil || got.Limit != limit || got.Max != 1<<20 {
		t.Errorf("%+v, %v", got, err)
	}
}
