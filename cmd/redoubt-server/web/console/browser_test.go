package console

import (
	"encoding/json/v2"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

const script = "browser.test.js"

// process is a node, as browser.test.js gets it.
type process struct {
	Pid  int    `json:"pid"`
	Host string `json:"host"`
	Port int    `json:"port"`
	URL  string `json:"url"`
}

// TestInChromium starts five nodes on three machines, and has browser.test.js look at their
// consoles and disturb them. Nodes 0, 1 and 2 are a group with all slots. The other two have none,
// and are there so that the metadata group can lose its majority while that group keeps its own.
func TestInChromium(t *testing.T) {
	tier.Need(t, "chromium", "node", "redis-cli")
	if _, err := os.Stat("node_modules/playwright-core"); err != nil {
		tier.Missing(t, "playwright-core")
	}
	if _, err := os.Stat(script); err != nil { // go test then notices when it has changed
		t.Fatal(err)
	}
	c, err := proc.New(tier.Server(t, proc.Build), t.TempDir(), 5, "--cluster-node-timeout", "2000")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	nodes := start(t, c)
	form(t, c, nodes)

	described, err := json.Marshal(nodes)
	if err != nil {
		t.Fatal(err)
	}
	chromium, _ := exec.LookPath("chromium")
	browser := proc.Command("node", "--test-reporter=spec", script)
	browser.Env = append(os.Environ(), "NODES="+string(described), "CHROMIUM="+chromium)
	out, err := browser.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatal(err)
	}
}

// start starts the nodes. Each machine is an address of the loopback network.
func start(t *testing.T, c *proc.Cluster) (nodes []process) {
	c.Everywhere = true // the files name the addresses
	for i := range c.Len() {
		host := fmt.Sprintf("127.0.0.%d", 11+i%3)
		if l, err := net.Listen("tcp", host+":0"); err != nil {
			t.Skipf("this system has only one loopback address: %v", err)
		} else {
			_ = l.Close()
		}
		_, port, _ := net.SplitHostPort(c.HTTPAddr(i))
		err := c.Configure(i, fmt.Sprintf(`bind %s 127.0.0.1
cluster-announce-ip %[1]s
http-port %s
availability-zone "<i>zone-%d</i>"
`, host, port, i%3))
		if err == nil {
			err = c.Start(i)
		}
		if err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, process{c.Pid(i), host, c.Port(i), "http://" + host + ":" + port + "/"})
	}
	return nodes
}

func form(t *testing.T, c *proc.Cluster, nodes []process) {
	call := func(i int, words ...string) string {
		t.Helper()
		var text string
		var err error
		if !proc.Until(time.Minute, func() bool {
			r := c.Call(i, words...)
			text, err = r.Value.String(), r.Err
			return err == nil
		}) {
			t.Fatalf("%v on node %d: %v", words, i, err)
		}
		return text
	}
	call(0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	for i := 1; i < len(nodes); i++ {
		call(i, "CLUSTER", "MEET", nodes[0].Host, strconv.Itoa(nodes[0].Port))
	}
	master := call(0, "CLUSTER", "MYID")
	call(1, "CLUSTER", "REPLICATE", master)
	call(2, "CLUSTER", "REPLICATE", master)
}
