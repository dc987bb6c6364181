package scripts

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"testing"
)

func TestScriptCache(t *testing.T) {
	compiled := 0
	cache, compile := NewCache(), func(body []byte) error {
		compiled++
		return compileFake(body)
	}
	sha, err := cache.Add([]byte("return 1"), compile)
	if err != nil || sha != "e0e1f9fabfc9d4800c877a703b823ac0578ff8db" {
		t.Fatalf("got %s, %v", sha, err)
	}
	for _, name := range []string{sha, "E0E1F9fabfc9d4800c877a703b823ac0578ff8db"} {
		if string(cache.Find([]byte(name))) != "return 1" {
			t.Errorf("%s not found", name)
		}
	}
	if _, err := cache.Add([]byte("return 1"), compile); err != nil || compiled != 1 {
		t.Errorf("compiled %d times: %v", compiled, err)
	}
	if _, err := cache.Add([]byte("bad"), compile); err == nil ||
		cache.Find([]byte(SHAOf([]byte("bad")))) != nil {
		t.Errorf("a script that does not compile is kept: %v", err)
	}
	if _, err := cache.Add(nil, compile); err != nil || cache.Find([]byte(SHAOf(nil))) == nil {
		t.Errorf("the empty script: %v", err)
	}
	cache.Flush()
	if cache.Find([]byte(sha)) != nil {
		t.Error("found after flush")
	}
}

func TestScriptCacheIsBounded(t *testing.T) {
	cache := NewCache()
	loaded, _ := cache.Load([]byte("loaded"), compileFake)
	first, _ := cache.Add([]byte("first"), compileFake)
	for i := range maxCachedScripts {
		if _, err := cache.Add(fmt.Append(nil, i), compileFake); err != nil {
			t.Fatal(err)
		}
	}
	if len(cache.bodies) != maxCachedScripts || cache.Find([]byte(first)) != nil {
		t.Errorf("%d scripts, the oldest still there: %t", len(cache.bodies),
			cache.Find([]byte(first)) != nil)
	}
	if cache.Find([]byte(loaded)) == nil {
		t.Error("scripts of EVAL have pushed out one of SCRIPT LOAD")
	}
	big := make([]byte, maxCachedScriptBytes)
	sha, err := cache.Add(big, compileFake)
	if err != nil || cache.Find([]byte(sha)) == nil || len(cache.bodies) != 1 ||
		cache.bytes != len(big) {
		t.Errorf("%d scripts of %d bytes: %v", len(cache.bodies), cache.bytes, err)
	}
}

func TestScriptCacheConcurrently(t *testing.T) {
	cache := NewCache()
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for i := range 100 {
				sha, err := cache.Add(fmt.Append(nil, i%10), compileFake)
				if err != nil {
					t.Error(err)
				}
				cache.Find([]byte(sha))
				if i%50 == 0 {
					cache.Flush()
				}
			}
		})
	}
	wg.Wait()
}

// compileFake takes all scripts but those that begin with "bad".
func compileFake(body []byte) error {
	if bytes.HasPrefix(body, []byte("bad")) {
		return errors.New("ERR Error compiling script")
	}
	return nil
}
