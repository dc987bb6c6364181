package proc

import (
	"crypto/sha1"
	"crypto/subtle"
	"encoding/hex"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/resp/client"
)

// exchangeKeys takes keys of every type from a real redis-server into a cluster, by import, and out
// again, by backup and by MIGRATE. DEBUG DIGEST of a redis-server says whether they are still the
// same.
func exchangeKeys(t *testing.T, server string) {
	from, to := redis.StartAlone(t), redis.StartAlone(t)
	want := manyTypes(t, from)
	c := twoMasters(t, server)
	cli(t, c, []string{
		"--cluster", "import", c.Addr(0), "--cluster-from", from.Addr, "--cluster-copy",
	}, "Importing 660 keys")
	// Nodes of a Redis Cluster send what they migrate in this form.
	owner := 0
	if c.Call(owner, "SET", "{a}", "value").Outcome != client.Done {
		owner = 1
		must(t, c, owner, "SET", "{a}", "value")
	}
	payload := must(t, c, owner, "DUMP", "{a}")
	must(t, c, owner, "RESTORE-ASKING", "{a}2", "0", payload)
	if got := must(t, c, owner, "GET", "{a}2"); got != "value" {
		t.Errorf("RESTORE-ASKING made %q", got)
	}
	must(t, c, owner, "DEL", "{a}", "{a}2")

	dir := t.TempDir()
	cli(t, c, []string{"--cluster", "backup", c.Addr(1), dir}, "[OK] Backup created")
	files, _ := filepath.Glob(filepath.Join(dir, "*.rdb"))
	if len(files) != 2 {
		t.Fatalf("the backup consists of %q", files)
	}
	one := redis.StartAlone(t, "--dbfilename", filepath.Base(files[0]), "--dir", dir)
	two := redis.StartAlone(t, "--dbfilename", filepath.Base(files[1]), "--dir", dir)
	got := sumDigests(t, ask(t, one.Addr, "DEBUG", "DIGEST"), ask(t, two.Addr, "DEBUG", "DIGEST"))
	if got != want {
		t.Errorf("the backup has digest %s, the data had %s", got, want)
	}

	for i := range c.Len() {
		for _, key := range c.Call(i, "KEYS", "*").Value.Array() {
			got := ask(t, c.Addr(i), "MIGRATE", "127.0.0.1", strconv.Itoa(to.Port), "", "0", "5000",
				"KEYS", key.String())
			if got != "OK" {
				t.Fatalf("MIGRATE of %s: %s", key, got)
			}
		}
		if n := ask(t, c.Addr(i), "DBSIZE"); n != "0" {
			t.Errorf("node %d still has %s keys", i, n)
		}
	}
	if got := ask(t, to.Addr, "DEBUG", "DIGEST"); got != want {
		t.Errorf("MIGRATE has brought digest %s, the data had %s", got, want)
	}
}

// sumDigests makes the digest of two servers' data, which have no key in common. A digest is the
// number of the database, hashed twice, and the hashes of all keys with their values, all combined
// by exclusive or.
func sumDigests(t *testing.T, a, b string) string {
	t.Helper()
	x, err1 := hex.DecodeString(a)
	y, err2 := hex.DecodeString(b)
	if err1 != nil || err2 != nil || len(x) != sha1.Size || len(y) != sha1.Size {
		t.Fatalf("%q and %q are no digests", a, b)
	}
	number := sha1.Sum(make([]byte, 4)) // of database 0
	number = sha1.Sum(number[:])
	subtle.XORBytes(x, x, y)
	subtle.XORBytes(x, x, number[:])
	return hex.EncodeToString(x)
}

// twoMasters forms a cluster of two, which redis-cli --cluster create refuses to do.
func twoMasters(t *testing.T, server string) *Cluster {
	t.Helper()
	c := nodes(t, server, 2)
	startAll(t, c)
	joinTwo(t, c)
	return c
}

func joinTwo(t *testing.T, c *Cluster) {
	t.Helper()
	c.Call(0, "CLUSTER", "ADDSLOTSRANGE", "0", "8191")
	c.Call(1, "CLUSTER", "ADDSLOTSRANGE", "8192", "16383")
	cli(t, c, at(c, 1, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(c.Port(0))), "OK")
	eventually(t, "two masters", func() bool { return known(c, 0) == "2" && c.Unsettled() == "" })
}

// manyTypes fills a redis-server, and returns the digest of its data.
func manyTypes(t *testing.T, s *redis.Server) (digest string) {
	t.Helper()
	conn, err := client.Open(t.Context(), Dial, s.Addr, clientTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	const text = 30000
	long := strings.Repeat("x", text)
	for i := range 60 {
		for _, words := range [][]string{
			{"SET", "string", "v"}, {"SET", "number", strconv.Itoa(i)},
			{"SET", "long", long + strconv.Itoa(i)},
			{"SET", "mortal", "v", "EX", "100000"}, {"SET", "binary", "\x00\r\n\xff"},
			{"RPUSH", "list", "a", "b", strconv.Itoa(i)}, {"SADD", "set", "a", "b"},
			{"SADD", "intset", "1", "2"}, {"HSET", "hash", "f", "1", "g", long},
			{"ZADD", "zset", "1.5", "a", "-inf", "b"},
			{"XADD", "stream", "5-" + strconv.Itoa(i+1), "f", "v"},
		} {
			words[1] += ":" + strconv.Itoa(i)
			if r := conn.Do(words...); r.Err != nil {
				t.Fatal(r.Err)
			}
		}
	}
	return conn.Do("DEBUG", "DIGEST").Value.String()
}

func ask(t *testing.T, addr string, words ...string) string {
	t.Helper()
	conn, err := client.Open(t.Context(), Dial, addr, clientTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	r := conn.Do(words...)
	if r.Err != nil {
		return r.Err.Error()
	}
	return r.Value.String()
}
