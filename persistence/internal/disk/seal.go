package disk

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
)

// Checksum is CRC-32C, for which the processor has an instruction.
func Checksum(b []byte) uint32 { return UpdateChecksum(0, b) }

// UpdateChecksum adds b to a checksum.
func UpdateChecksum(sum uint32, b []byte) uint32 {
	return crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), b)
}

// sealed is a small JSON document with a checksum that detects damage:
//
//	{"crc32c":"1c2d3e4f","body":{...}}
type sealed struct {
	Checksum string          `json:"crc32c"`
	Body     json.RawMessage `json:"body"`
}

// ErrChecksum is returned for bytes that do not have the checksum stored with them.
var ErrChecksum = errors.New("checksum does not match")

// Seal wraps a JSON value.
func Seal(body []byte) []byte {
	return fmt.Appendf(nil, "{\"crc32c\":%q,\"body\":%s}\n", sumText(body), body)
}

// Unseal returns the value, if its checksum is right.
func Unseal(b []byte) ([]byte, error) {
	var s sealed
	if err := json.Unmarshal(b, &s); err != nil {
		return nil, err
	}
	if s.Checksum != sumText(s.Body) {
		return nil, ErrChecksum
	}
	return s.Body, nil
}

func sumText(body []byte) string { return fmt.Sprintf("%08x", Checksum(body)) }
