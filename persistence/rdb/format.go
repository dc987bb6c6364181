package rdb

// Version is the version of files that redis-server 7.0 writes and loads, and that Writer makes.
const Version = 10

// The newest versions of payloads that RESTORE takes: those of Redis 8.8 at the second level, and
// of Redis 8.12 and Valkey 9.2 at the third. Higher ones need a new level (slotmap/level.go).
const (
	newestAtSecond = 14
	newestRedis    = 17
	newestValkey   = 81
)

// VersionValkey is the file version of Valkey 9.0, which has expiring hash fields. The formats of
// Redis and Valkey diverge after version 11; Valkey's numbers begin here.
const VersionValkey = 80

// A file begins with one of these strings and its version, zero-padded to nine bytes in all.
const (
	magicRedis  = "REDIS"
	magicValkey = "VALKEY"
	headerBytes = 9
)

// Opcodes appear in place of a key's type byte.
const (
	firstOpcode    = 0xF0 // leaves room for those that are not read here
	opNoEvict      = 0xF1 // Redis 8.12; it has no argument
	opTemplate     = 0xF2 // Redis 8.10; in Valkey, a command amid the keys
	opKeyMeta      = 0xF3 // Redis 8.6; in Valkey, a migration of slots
	opSlotInfo     = 0xF4
	opFunction2    = 0xF5
	opFunction     = 0xF6
	opModuleAux    = 0xF7
	opIdle         = 0xF8
	opFreq         = 0xF9
	opAux          = 0xFA
	opResizeDB     = 0xFB
	opExpireMs     = 0xFC
	opExpireSecond = 0xFD
	opSelectDB     = 0xFE
	opEOF          = 0xFF
)

// Types of values.
const (
	typeString          = 0
	typeList            = 1
	typeSet             = 2
	typeZSetText        = 3
	typeHash            = 4
	typeZSet            = 5
	typeModule          = 6
	typeModule2         = 7
	typeZipmap          = 9
	typeListZiplist     = 10
	typeSetIntset       = 11
	typeZSetZiplist     = 12
	typeHashZiplist     = 13
	typeQuicklist       = 14
	typeStream          = 15
	typeHashListpack    = 16
	typeZSetListpack    = 17
	typeQuicklist2      = 18
	typeStream2         = 19
	typeSetListpack     = 20 // since version 11, like typeStream3
	typeStream3         = 21
	typeHashTimed       = 22 // Valkey's version 80; Redis 7.4 uses 22 for another type
	moduleEnd           = 0  // ends a module's data; the next five are the tags of its parts
	moduleSigned        = 1
	moduleUnsigned      = 2
	moduleFloat         = 3
	moduleDouble        = 4
	moduleString        = 5
	typeHashMeta        = 24 // since version 12, like typeHashPackMeta: fields expire
	typeHashPackMeta    = 25
	typeStream4         = 26 // of version 13
	typeStream5         = 27 // of version 14
	typeHashPackEarly   = 23 // of Redis 7.4-rc, whose 22 and 23 are 24 and 25 without the first time
	typePathHash        = 23 // Valkey's version 81
	typeArray           = 28
	typeTemplatePack    = 29 // since version 15, like the next three: see templates.go
	typeTemplatePackRef = 30
	typeTemplate        = 31
	typeTemplateRef     = 32
	typeBitmap          = 33
	typeSetPackMeta     = 34 // like typeSetMeta: members expire
	typeSetMeta         = 35
	typeLimiter         = 36
	nodePlain           = 1 // of a quicklist2: the element itself
	nodePacked          = 2 // of a quicklist2: a listpack
	scoreNaN            = 253
	scoreInfinity       = 254
	scoreMinusInf       = 255
	length32            = 0x80 // a length's first byte: four bytes follow, big-endian
	length64            = 0x81 // eight bytes follow, big-endian
	encodedInt8         = 0    // strings that are not plain bytes
	encodedInt16        = 1
	encodedInt32        = 2
	encodedCompressed   = 3
)

// Kind is a key's data type.
type Kind uint8

// The data types.
const (
	String Kind = iota + 1
	List
	Set
	ZSet
	Hash
	Stream

	// TimedHash is a hash with expiring fields, for Writer only. Reader reports it as Hash.
	TimedHash
)

func (k Kind) String() string {
	switch k {
	case String:
		return "string"
	case List:
		return "list"
	case Set:
		return "set"
	case Hash, TimedHash:
		return "hash"
	case ZSet:
		return "zset"
	case Stream:
		return "stream"
	}
	return "unknown"
}
