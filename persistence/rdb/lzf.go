package rdb

// decompress appends to dst what the LZF stream in holds, exactly size bytes.
//
// The stream is a sequence of literal runs and back references. A control byte n below 32 is
// followed by n+1 literal bytes. A back reference has three bits of length (if they are 7, an extra
// byte is added to them) and thirteen bits of distance.
func decompress(dst, in []byte, size int) ([]byte, error) {
	start := len(dst)
	for i := 0; i < len(in); {
		control := int(in[i])
		i++
		if control < maxLiterals {
			n := control + 1
			if n > len(in)-i {
				return nil, corrupt("compressed string: literals beyond its end")
			}
			dst = append(dst, in[i:i+n]...)
			i += n
		} else {
			n, distance, used := backReference(control, in[i:])
			if used == 0 || distance > len(dst)-start {
				return nil, corrupt("compressed string: bad reference")
			}
			dst = appendCopy(dst, distance, n)
			i += used
		}
		if len(dst)-start > size {
			return nil, corrupt("compressed string: longer than %d bytes", size)
		}
	}
	if len(dst)-start != size {
		return nil, corrupt("compressed string: %d bytes, not %d", len(dst)-start, size)
	}
	return dst, nil
}

const maxLiterals = 32

// backReference reads a copy's length, its distance, and how many bytes of rest
// they took, 0 if rest is too short.
func backReference(control int, rest []byte) (n, distance, used int) {
	n = control >> 5
	if n == 7 {
		if len(rest) == 0 {
			return 0, 0, 0
		}
		n += int(rest[0])
		used++
	}
	if used == len(rest) {
		return 0, 0, 0
	}
	distance = (control&0x1f)<<8 | int(rest[used])
	return n + 2, distance + 1, used + 1
}

// appendCopy appends n bytes that begin distance before dst's end. The two may
// overlap: then they repeat.
func appendCopy(dst []byte, distance, n int) []byte {
	for from := len(dst) - distance; n > 0; {
		part := min(n, len(dst)-from) // what repeats doubles with each round
		dst = append(dst, dst[from:from+part]...)
		n -= part
	}
	return dst
}

// checkCompressed fails where decompress would, and copies nothing.
func checkCompressed(in []byte, size int64) error {
	var out int64
	for i := 0; i < len(in); {
		control := int(in[i])
		i++
		n, distance, used := control+1, 0, control+1
		if control >= maxLiterals {
			n, distance, used = backReference(control, in[i:])
		}
		if used == 0 || used > len(in)-i || int64(distance) > out {
			return corrupt("compressed string: bad reference, or literals beyond its end")
		}
		i, out = i+used, out+int64(n)
	}
	if out != size {
		return corrupt("compressed string: %d bytes, not %d", out, size)
	}
	return nil
}
