package adaptertest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"time"
)

// Order is how a load chooses its addresses.
type Order int64

// The values are those of enum order in host.h.
const (
	Sequential Order = 0
	Shuffled   Order = 1 // each address once in a pass
	Skewed     Order = 2 // by Zipf's law, with the frequent addresses scattered over the span
	Random     Order = 3
)

// Load is a series of operations on LUN 1. It has the layout of struct load in host.h.
type Load struct {
	Bytes, Depth int64 // of each operation, a multiple of 4 KiB; operations in flight
	Offset, Span int64 // the range, in bytes
	Order        Order
	First        int64         // the position in Order at which the load begins
	Count        int64         // the load ends after so many operations, or after Duration
	Duration     time.Duration // at least one operation runs
	Turn         time.Duration // from a response to the next command
	Writes       bool
	Flushes      bool // a flush follows each write; only at depth 1
	Yields       bool // the adapter's thread runs only while its core is otherwise idle
	_            [5]byte
}

// Result describes a load that has ended.
type Result struct {
	Operations int64
	Elapsed    time.Duration
	P50, P99   time.Duration // from a command's post to its response; the sum of both for a write and a flush

	// What the target's process has used since its start, without the adapter's thread.
	CPU      time.Duration
	Switches int64
}

// Host is the iSER initiator within a process that runs on the stand-in. It remembers what it has
// written, and compares every byte that it reads.
type Host struct {
	Socket string // path of its control socket
	Port   int    // of the target
	Target string // iSCSI name
}

// Env returns the variables that give a process the host at socket. Unless core is negative, the adapter's
// thread runs on that core.
func Env(socket string, core int) []string {
	env := []string{"ISERGATE_STAND_IN_SOCKET=" + socket}
	if core >= 0 {
		env = append(env, fmt.Sprint("ISERGATE_STAND_IN_CORE=", core))
	}
	return env
}

// Run logs in if necessary, and runs a load. The zero Load only reports the usage. A failed command and
// wrong data are errors, and all later calls then fail too.
func (h Host) Run(ctx context.Context, load Load) (Result, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", h.Socket)
	if err != nil {
		return Result{}, fmt.Errorf("cannot reach the stand-in adapter: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	request := struct {
		Port   int64
		Target [224]byte
		Load   Load
	}{Port: int64(h.Port), Load: load}
	copy(request.Target[:], h.Target)
	var answer struct {
		Result Result
		Error  [208]byte
	}
	err = binary.Write(conn, binary.NativeEndian, &request)
	if err == nil {
		err = binary.Read(conn, binary.NativeEndian, &answer)
	}
	if err != nil {
		return Result{}, fmt.Errorf("the stand-in adapter did not answer: %w", cmp.Or(ctx.Err(), err))
	}
	if text := bytes.TrimRight(answer.Error[:], "\x00"); len(text) > 0 {
		return Result{}, errors.New(string(text))
	}
	return answer.Result, nil
}
