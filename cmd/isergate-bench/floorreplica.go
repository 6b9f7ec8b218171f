package main

import (
	"context"
	"crypto/tls"
	byteorder "encoding/binary"
	"fmt"
	"io"
	"net"
	"os"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/gather"
)

// floorJournal is a pre-zeroed file that is written as a ring.
type floorJournal struct {
	file     *os.File
	size, at int64
}

func openFloorJournal(path string) (j floorJournal, err error) {
	j.file, j.size, err = openRaw(path, true)
	return j, err
}

// commit appends and syncs.
func (j *floorJournal) commit(data []byte) error {
	if j.at+int64(len(data)) > j.size {
		j.at = 0
	}
	if _, err := j.file.WriteAt(data, j.at); err != nil {
		return err
	}
	j.at += int64(len(data))
	return unix.Fdatasync(int(j.file.Fd()))
}

// floorReplica is a bare stream that takes the floor's batches over TLS. A batch is its length and
// its data, and the answer is the data's hash.
type floorReplica struct {
	Address, Journal string

	out    *gather.Writer
	secure net.Conn
	word   [8]byte
}

func (r *floorReplica) dial() error {
	c, err := dialStream(context.Background(), r.Address, shape{File: r.Journal, Batches: true})
	if err != nil {
		return err
	}
	records := &gather.Conn{Conn: c}
	secure := tls.Client(records, &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true}) // this program started the peer
	r.secure, r.out = secure, gather.NewWriter(secure, records)
	return secure.Handshake()
}

func (r *floorReplica) send(data []byte) error {
	_, _ = r.out.Write(byteorder.LittleEndian.AppendUint64(r.word[:0], uint64(len(data)))) // Flush repeats an error
	_, _ = r.out.Write(data)
	return r.out.Flush()
}

func (r *floorReplica) await() error {
	_, err := io.ReadFull(r.secure, r.word[:])
	return err
}

// answerBatches is the far end of a floorReplica. It hashes, appends and syncs each batch.
func answerBatches(c net.Conn, path string) error {
	journal, err := openFloorJournal(path)
	if err != nil {
		return err
	}
	defer journal.file.Close()
	records := &gather.Conn{Conn: c}
	records.ReadAhead(nil)
	if c, err = encrypted(records); err != nil {
		return err
	}
	for word, data := make([]byte, 8), vfs.AlignedBytes(objectBytes+largeSegment); ; {
		if _, err := io.ReadFull(c, word); err != nil {
			return err
		}
		n := byteorder.LittleEndian.Uint64(word)
		if n > uint64(len(data)) {
			return fmt.Errorf("a batch of %d bytes exceeds %d", n, len(data))
		}
		if _, err := io.ReadFull(c, data[:n]); err != nil {
			return err
		}
		byteorder.LittleEndian.PutUint64(word, xxh3.Hash(data[:n]))
		if err := journal.commit(data[:n]); err != nil {
			return err
		}
		if _, err := c.Write(word); err != nil {
			return err
		}
	}
}
