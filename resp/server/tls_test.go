package server

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A message of the handshake is buffered after the first byte of data too. No client of
// crypto/tls sends one then, so the test encrypts the records itself (RFC 8446, 5.2 and 7.3).
func TestLateCertificatesAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		defer f.close()
		near, stop := f.dialForTLS()
		defer stop()
		defer near.Close()
		var keys bytes.Buffer
		nc := tls.Client(near, &tls.Config{InsecureSkipVerify: true, KeyLogWriter: &keys})
		if _, err := nc.Write([]byte("*")); err != nil {
			t.Fatal(err)
		}
		_, line, _ := strings.Cut(keys.String(), "CLIENT_TRAFFIC_SECRET_0")
		secret, _ := hex.DecodeString(strings.Fields(line)[1])
		key, _ := hkdf.Expand(sha256.New, secret, "\x00\x10\x09tls13 key\x00", 16)
		iv, _ := hkdf.Expand(sha256.New, secret, "\x00\x0c\x08tls13 iv\x00", 12)
		block, _ := aes.NewCipher(key)
		gcm, _ := cipher.NewGCM(block)
		for seq := byte(1); seq <= 16; seq++ {
			text, nonce := append(make([]byte, 16<<10), 22), bytes.Clone(iv) // 22: handshake
			copy(text, []byte{11, 4, 0, 0})                                  // certificates of 256 KB
			nonce[11] ^= seq
			head := []byte{23, 3, 3, 0x40, 17} // type, version, length
			if _, err := near.Write(append(head, gcm.Seal(nil, nonce, text, head)...)); err != nil {
				return
			}
		}
		t.Error("256 KB of certificates are buffered for a client that has sent no command")
	})
}

// interruptedConn calls interrupt before each write, while the server waits for that write.
type interruptedConn struct {
	net.Conn
	interrupt func()
}

func (c interruptedConn) Write(b []byte) (int, error) {
	time.Sleep(time.Second) // the server may have to leave a write to its drainer first
	c.interrupt()
	synctest.Wait()
	return c.Conn.Write(b)
}

func TestHandshakeOutlivesWakes(t *testing.T) {
	for name, wake := range map[string]func(f *fixture){
		"timeout set":     func(f *fixture) { f.set("timeout", "0"); f.set("timeout", "1000") },
		"timeout removed": func(f *fixture) { f.set("timeout", "1000"); f.set("timeout", "0") },
		"notice":          func(f *fixture) { f.server.client(1).notify() },
	} {
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				defer f.close()
				near, stop := f.dialForTLS()
				defer stop()
				defer near.Close()
				nc := tls.Client(interruptedConn{near, func() { wake(f) }},
					&tls.Config{InsecureSkipVerify: true, MaxVersion: version})
				_, _ = nc.Write([]byte("PING\r\n")) // if it fails, so does the read
				reply := make([]byte, 5)
				if _, err := nc.Read(reply); string(reply) != "+PONG" {
					t.Errorf("%s, %s: %q, %v", name, tls.VersionName(version), reply, err)
				}
			})
		}
	}
}

// holdHandshakes takes all processors for handshakes.
func (f *fixture) holdHandshakes() {
	for range max(runtime.GOMAXPROCS(0)/2, 1) {
		f.server.handshakes.Take(f.t.Context(), nil)
	}
}

// If it queued behind a crowd once more, its client would give up, and so would each of the crowd.
func TestHandshakeGoesOnBeforeNewOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		defer f.close()
		f.holdHandshakes()
		near, stop := f.dialForTLS()
		defer stop()
		defer near.Close()
		nc := tls.Client(near, &tls.Config{InsecureSkipVerify: true})
		var crowd sync.WaitGroup
		crowd.Go(func() {
			began := time.Now()
			_, _ = nc.Write([]byte("PING\r\n")) // if it fails, so does the read
			if _, err := nc.Read(make([]byte, 1)); err != nil || time.Since(began) > 10*time.Second {
				t.Errorf("answered after %v: %v", time.Since(began), err)
			}
		})
		synctest.Wait()
		for range 20 {
			crowd.Go(func() {
				f.server.handshakes.Take(t.Context(), nil)
				time.Sleep(time.Second) // another client's handshake
				f.server.handshakes.Free()
			})
		}
		synctest.Wait()
		f.server.handshakes.Free()
		crowd.Wait()
	})
}

func TestCloseDoesNotWaitForHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		defer f.close()
		near, stop := f.dialForTLS()
		defer near.Close()
		synctest.Wait()
		began := time.Now()
		if stop(); time.Since(began) > 0 {
			t.Errorf("Close took %v", time.Since(began))
		}
	})
}
