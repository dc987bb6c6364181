package config

import (
	"reflect"
	"strings"
	"testing"
	"time"
)

func parseOptions(options string) (*Config, error) {
	c, _, err := Parse(strings.Fields(options), nil)
	return c, err
}

func TestStandaloneDirectives(t *testing.T) {
	c, err := parseOptions("--standalone-port 7100 --standalone-tls-port 7101 --sentinel-port 7102")
	if err != nil {
		t.Fatal(err)
	}
	want := Standalone{Port: 7100, TLSPort: 7101, SentinelPort: 7102, Timeout: 30 * time.Second,
		MasterNames: []string{"mymaster"}}
	if !reflect.DeepEqual(c.Standalone, want) || !c.TLS.Serves {
		t.Errorf("%+v, and TLS is served: %v", c.Standalone, c.TLS.Serves)
	}
}

func TestStandaloneDatabases(t *testing.T) {
	for options, want := range map[string]int{
		"--port 7000":                          1,
		"--cluster-enabled no":                 16,
		"--standalone-port 7100":               16,
		"--standalone-tls-port 7100":           16,
		"--standalone-port 7100 --databases 1": 1,
	} {
		c, err := parseOptions(options)
		if err != nil {
			t.Fatal(err)
		}
		again, _, err := Parse([]string{"redis.conf"},
			func(string) ([]byte, error) { return c.Rewrite(nil), nil })
		if err != nil {
			t.Fatal(err)
		}
		if c.Clients.Databases != want || again.Clients.Databases != want {
			t.Errorf("%s: %d databases, and %d after CONFIG REWRITE", options, c.Clients.Databases,
				again.Clients.Databases)
		}
	}
}

func TestStandaloneRefusals(t *testing.T) {
	for options, want := range map[string]string{
		"--standalone-port 6379":                      "standalone-port and port are both 6379",
		"--standalone-port 16379":                     "standalone-port and the cluster bus",
		"--tls-port 7000 --standalone-tls-port 7000":  "standalone-tls-port and tls-port",
		"--standalone-port 7000 --sentinel-port 7000": "sentinel-port and standalone-port",
		"--cluster-enabled no --standalone-port 7000": "port and tls-port are the standalone ports",
		"--cluster-enabled no --replicaof a 6379":     "CLUSTER REPLICATE",
		"--sentinel monitor mymaster a 6379 2":        "give each node a sentinel-port",
		"--http-port 6379":                            "http-port and port",
		"--sentinel-port 26379":                       "sentinel-port needs",
		"--sentinel-master-names a b,c":               "names of letters",
		"--standalone-timeout 30":                     "between 100 and",
	} {
		if _, err := parseOptions(options); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", options, err)
		}
	}
}
