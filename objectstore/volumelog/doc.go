// Package volumelog is the log-structured form of one volume in a bucket, and
// the protocol over it: open an epoch, fence the older ones, put objects, write
// checkpoints, follow, restore, list, inspect, purge.
//
// It needs only the Bucket interface. It knows nothing of journals, maps and
// initiators: a caller hands in extents and their bytes, in LSN order, and is
// handed headers back. DESIGN.md has the protocol's rules and invariants.
//
// # Keys
//
//	volumes/<uuid>/log/<epoch>/<seq>                          one object of the log
//	volumes/<uuid>/log/<epoch>/<seq>.<epoch>.<seq>.<tag>      a thinned version of it; the last one counts
//	volumes/<uuid>/checkpoint/<epoch>/<seq>                   a checkpoint's manifest, put last
//	volumes/<uuid>/checkpoint-part/<epoch>/<seq>/<attempt>/<n>  its entries
//	volumes/<uuid>/snapshot/<epoch>/<seq>                     a snapshot's manifest
//	volumes/<uuid>/keys/<revision>                            the wrapped data keys; the last one counts
//	volumes/<uuid>/settings/<epoch>/<revision>                the owner's Settings; the last one counts
//	volumes/<uuid>/disk/<epoch>/<revision>                    the Disk; the last one counts
//	volumes/<uuid>/import/<name>                              digests of an import; see DigestStore
//	volumes/<uuid>/unreadable/list/<epoch>/<revision>         the KnownDamage; the last one counts
//	volumes/<uuid>/deleted/<epoch>/0                          the Deletion; counts if that owner is the last
//	volumes/<uuid>/announced/<epoch>/<seq>                    in a copy: an update may have sent this checkpoint
//	volumes/<uuid>/tombstone                                  the volume was purged
//	working-sets/<uuid>/<snapshot>/<inverted revision>        what hosts read; the first one counts
//	purged/<node>/<time>-<uuid>                               its tombstones may expire; see PurgeNote
//	site/<name>/<term>/<revision>                             a record for a standby site; see SiteKey
//
// uuid is in its usual lower-case form, epoch and seq are 16 lower-case hex digits, n is 8,
// so that the order of keys is the order of numbers. attempt is a random UUID: a
// checkpoint that was begun and not finished never mixes with the one that was. The
// <epoch>/<seq> of a checkpoint is the key at which the log goes on after it.
//
// # Numbers
//
// All integers are little-endian. Reserved bytes are zero and checked. CRC32C is the
// Castagnoli polynomial, XXH3 the hash of the xxHash family. Lengths, offsets and payload places are multiples of 512.
//
// # Log object
//
// This section and the next three describe format 2. Those after them say what format 3 changes.
//
//	+----------------------------+  0
//	| header, fixed part         |
//	+----------------------------+  416
//	| extent 0 .. extent n-1     |  32 bytes each
//	+----------------------------+
//	| zeros                      |
//	+----------------------------+  header length, a multiple of 4096, at most 16 MiB
//	| frame 0                    |  65536 bytes of payload + 8 bytes trailer
//	| frame 1                    |
//	| ...                        |
//	| last frame                 |  512 to 65536 bytes of payload + 8 bytes trailer
//	+----------------------------+
//
// Fixed part. The first 20 bytes mean the same in every version, and so does the
// rule of the checksum: a reader can tell a newer version from a damaged one.
//
//	  0   8  magic "ISERGLOG"
//	  8   4  version, 2
//	 12   4  header length in bytes
//	 16   4  CRC32C of bytes 0..15 and 20..header length
//	 20   2  kind: 1 open, 2 data, 3 fence
//	 22   2  reserved; other than 0 is ErrUnsupported
//	 24  16  volume UUID
//	 40   8  epoch
//	 48   8  seq
//	 56   8  generation
//	 64  16  writer: node UUID
//	 80  16  writer: nonce
//	 96   8  first LSN
//	104   8  last LSN; one less than the first if the object holds no write
//	112   8  time of the last LSN, nanoseconds since 1970 UTC, signed
//	120   8  volume size in bytes
//	128   4  block size in bytes
//	132   4  number of extents
//	136   8  payload length in bytes, without trailers
//	144   4  CRC32C of the frames' trailers, in order
//	148   4  reserved; other than 0 is ErrUnsupported
//	152   6  reserved
//	158   2  length of the volume's name in bytes, at most 256
//	160 256  volume name, UTF-8, then zeros
//
// Extent.
//
//	 0   8  LSN of the write
//	 8   8  offset in the volume, bytes
//	16   8  length, bytes
//	24   4  place of its data in the payload, in units of 512 bytes
//	28   2  length of the repeated block, in units of 512 bytes; 0 unless kind is same
//	30   1  kind: 1 data, 2 zero, 3 same
//	31   1  reserved
//
// Frame trailer. The seed is the XXH3 of 40 bytes that are not stored, namely volume UUID, epoch,
// seq, frame index (4) and the length of the frame's payload (4).
// Bytes of another volume, object, or place in the object do not pass. It is no CRC, because
// payload that ends with its own CRC32C, as file systems and databases write it, has the CRC32C
// of all such payload.
//
//	0   8  XXH3 (64 bits, with the seed) of the payload
//
// # Checkpoint manifest
//
//	  0   8  magic "ISERGCKP"
//	  8   4  version, 2
//	 12   4  length of the object in bytes
//	 16   4  CRC32C of bytes 0..15 and 20..length
//	 20   4  number of parts
//	 24  16  volume UUID
//	 40   8  epoch  \ the key at which the log goes on
//	 48   8  seq    /
//	 56   8  generation
//	 64  16  writer: node UUID
//	 80  16  writer: nonce
//	 96   8  LSN: the checkpoint holds all writes up to it and nothing above
//	104   8  time of that LSN
//	112   8  volume size in bytes
//	120   4  block size in bytes
//	124   2  length of the volume's name
//	126   2  reserved
//	128  16  attempt
//	144   8  number of entries in all parts
//	152   8  reserved
//	160 256  volume name, UTF-8, then zeros
//	416  16  per part: length in bytes (4), its CRC32C field (4), entries (4), reserved (4)
//
// # Checkpoint part
//
//	 0   8  magic "ISERGCKE"
//	 8   4  version, 2
//	12   4  length of the object in bytes
//	16   4  CRC32C of bytes 0..15 and 20..length
//	20   4  number of entries
//	24  16  volume UUID
//	40   8  epoch
//	48   8  seq
//	56  16  attempt
//	72   4  index of the part
//	76   4  reserved
//	80  48  per entry, in ascending order of offset, not overlapping:
//	         0   8  LSN of the write; 0 not known
//	         8   8  offset in the volume, bytes
//	        16   8  length, bytes
//	        24   8  epoch of the object that holds the data
//	        32   8  seq of that object
//	        40   4  place of the data in its payload, in units of 512 bytes
//	        44   2  length of that object's header, in units of 4096 bytes
//	        46   1  kind: 1 data, 2 zero, 3 same
//	        47   1  length of the repeated block, in units of 512 bytes
//
// # Settings and tombstone
//
// A tombstone is also stored in the log, at seq 0 of the epoch after the last.
//
//	 0   8  magic "ISERGSET", "ISERGDEL", or "ISERGRET" for a Deletion
//	 8   4  version, 2
//	12   4  length of the object in bytes, 416 to 4096
//	16   4  CRC32C of bytes 0..15 and 20..length
//	20      a JSON object, padded with spaces; readers ignore unknown fields
//
// # Format 3 header and manifest
//
// Both have version 3, and continue the fixed part of format 2. Only a range fence uses format 3.
//
//	416   8  required features: 1 compressed, 2 encrypted, 4 relocation, 8 range fence, 16 layers, 32 sums
//	424  32  if encrypted, HMAC-SHA-256 of the SHA-256 of all bytes but these and the CRC32C
//	456   4  key id; 0 unless encrypted
//	460   4  length of the records in bytes
//
// A header continues:
//
//	464   8  stored watermark: all objects of the epoch with a lower seq were stored
//	472   8  if compressed or encrypted, a checksum of the plaintext; keyed if encrypted
//	480  32  salt; zeros unless encrypted
//	512   4  if compressed, per frame: its stored length
//	     32  per extent: as in format 2
//	     24  in a relocation, per extent: the source's epoch (8), seq (8), sector (4),
//	         header length (2), reserved (2)
//	         records, then zeros
//
// A manifest counts its map parts at offset 20, and continues:
//
//	464   8  live bytes of all objects, before compression
//	472   4  number of usage parts
//	476   4  number of layers
//	480  16  snapshot UUID; zeros in a checkpoint
//	496   8  with layers, a digest of the map's entries; see MapDigest
//	504   8  reserved
//	512  92  per map part, then per usage part: epoch (8), seq (8), attempt (16) and n (4) of its
//	         key, length (4), entries (4), start (8) and end (8) in the volume, SHA-256 (32)
//	    104  per layer, lowest first: volume (16), epoch (8), seq (8) and attempt (16) of its keys, number
//	         of objects (8), entries (8), bytes of one copy (8), SHA-256 of its head (32)
//	         records
//
// A record is a type (4), a length (4) and data. Type 1 is a SnapshotTable in JSON, and comes first.
// A reader may ignore a type with bit 31 set, and stops at any other that it does not know.
// Type 0x80000001 is the first record of a range fence: the first epoch that it leaves open (8).
// Type 0x80000002, in an open object or a checkpoint, lists the last terms; see internal/lineage.
//
// In the header length of a location, bit 15 marks a compressed object and bit 14 an encrypted one.
//
// # Format 3 frame
//
// An object that is neither compressed nor encrypted has the frames of format 2. In any other, the
// CRC32C at offset 144 covers all stored bytes of the frames, and a frame is:
//
//	3     length of the body
//	1     codec: 0 none, 1 zstd
//	4     key id, if encrypted
//	32    salt, if encrypted
//	n     body
//	8     if not encrypted: XXH3 of all the above, seeded like a frame trailer
//	16    if encrypted: the GCM tag, with the first 40 bytes as additional data
//
// # Format 3 parts
//
// The usual 20 bytes, with the magic "ISERGMAP" or "ISERGUSE", are followed by entries made of
// varints. A difference is that to the previous entry of the part, in zigzag form. Lengths and
// offsets count sectors. A map entry starts with a byte that has the kind in bits 0 and 1. The other
// bits select the fields that follow; an absent field repeats or continues the previous entry.
//
//	always     LSN, the difference
//	bit 2      gap since the end of the previous entry
//	bit 3      length
//	bit 4      epoch
//	bit 5      seq, the difference
//	bit 6      header length, XOR the previous one
//	bit 7      place in the payload
//	kind same  length of the repeated block
//
// A usage entry is the difference of the epoch, the difference of the seq, and the live sectors.
//
// # Layers
//
// A manifest with layers has no parts of its own. Object i of a layer is stored twice, as parts 2i
// and 2i+1. Object 0 is the head, with the magic "ISERGLAY", and the others are format 3 parts. After
// the usual 20 bytes, a head has the number of map parts (4) and of usage parts (4), and for each:
//
//	4   its object, or 0 if the part follows here
//	4   length
//	4   entries
//	16  start and end in the volume
//	32  SHA-256
//
// An entry hides those of lower layers, and a zero entry leaves a hole. A usage entry replaces that of
// a lower layer, and may be 0.
//
// # Summed maps
//
// With the feature "sums", the manifest's digest is the sum of digestTerm over the map's entries, and
// its upper layers are summed layers. A version 8 UUID in the attempt field marks a layer as summed.
// The 16 MiB limit on a layer's head does not apply to it. Its usage entries have two more fields:
//
//   - the object's number of live extents, shifted left by one; bit 0 is set if it is compressed
//   - the highest LSN of those extents, as a difference from the previous entry
//
// The start and end fields of a usage part hold the epoch and seq of its first entry. The lowest
// summed layer lists every object of its map.
//
// # Thinned object
//
// It is a format 3 data object whose extents address the original's payload, in ascending order. Its
// header has the tag as its seq, and the original's seq as its LSN. The tag has bit 63 set. The second
// position in the key is that of the older retained checkpoint from which it was planned.
//
// # Working set
//
// <snapshot> is the nil UUID for the volume's own list. The key has the revision with all bits
// inverted, as 16 hex digits.
//
//	  0  20  as usual, with the magic "ISERGWKS" and version 3
//	 20  16  volume UUID
//	 36  16  snapshot UUID
//	 52   8  revision
//	 60  32  salt, then zeros
//	416      the payload, up to 2 MiB; if that volume is encrypted, sealed with AES-256-GCM and a
//	         nonce of zeros
//
// # Encryption keys
//
// A key record is laid out like the settings, with the magic "ISERGKEY", version 3, and up to 1 MiB.
// Its field "wrapped" holds pairs of volume UUID (16) and data key (32), sealed with AES-256-GCM and
// a nonce of zeros. A frame's nonce is its index, as 12 bytes. HKDF-SHA-256 derives all keys:
//
//	secret      salt          info                                     result
//	master key  none          "isergate master key id"                 its ID, 8 bytes
//	master key  the record's  "isergate wrap " + the record's key      wraps the data keys
//	data key    none          "isergate data key id"                   the key id, 4 bytes
//	data key    none          "isergate metadata"                      signs headers and manifests
//	data key    none          "isergate content"                       keys the plaintext checksum
//	data key    the object's  "isergate object " + UUID + epoch + seq  encrypts its frames
//	data key    bytes 20..415 "isergate working set"                   seals a working set
package volumelog
