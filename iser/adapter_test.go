package iser_test

import (
	"bytes"
	"net"
	"path"
	"reflect"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser"
	"github.com/isergate/isergate/iser/internal/rdmatest"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iscsi/pdu"
	"github.com/isergate/isergate/iser/iwarp"
	"github.com/isergate/isergate/iser/rdma"
)

// TestStrict repeats the datamover's tests on the strict provider, which newRig selects by the
// name of the test.
func TestStrict(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, test := range []func(*testing.T){
		TestAloneCommandWaits, TestAloneCommandNeverEnds, TestAttacks, TestAttacksBeforeLogin, TestRejects,
		TestKindsOfSend, TestHelloOnTheWire, TestOverrun, TestCommandsTogetherWait, TestCommandsTogetherAreAnswered,
		TestSolicitedDataIsNotCopied, TestTransfers, TestNoSendWithInvalidate, TestWriteBase, TestUnsolicitedData,
		TestUnsolicitedFaults, TestLiesAboutLength, TestInvalidSTag, TestReadDepth, TestManyAtOnce, TestRandomLoad,
		TestPrivateData, TestDiscovery, TestMemoryComesAfterAuthentication, TestOutOfMemory, TestWholeWindowAtOnce,
		TestSecondConnection, TestWaysToConnect, TestNoReadsServed, TestTaskManagement, TestTagsInHeaders,
		TestReadIsNeverAnswered, TestResetDoesNotWaitForReads, TestResetDoesNotWaitForReaders,
		TestBounceBuffersAreOnesOwn, TestPeerThatDoesNotRead, TestShutdownWithPeerThatDoesNotRead,
		TestConnectionBreaks, TestLogout, TestNoGoroutinesLeft, TestTargetClose, TestTargetCloseIsBounded, TestSession,
		TestPingsWhileTheWindowWaits,
	} {
		name := runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name()
		t.Run(strings.TrimPrefix(path.Ext(name), ".Test"), test)
	}
}

// Buffers of 12 and 60 KiB consist of several pieces, more than one RDMA Read may have.
func TestAdapterLimits(t *testing.T) {
	for _, limits := range []rdma.Limits{rdmatest.SmallLimits, {SendSGE: 1, ReadSGE: 1}, {SendSGE: 32, ReadSGE: 2, Inline: 512}} {
		r := newRig(t, func(r *rig, _ *iscsi.Options, _ *iser.Options) { r.limits = &limits })
		c := r.ready(dialing{})
		for _, n := range []int{512, 4 << 10, 12 << 10, 60 << 10, 1020 << 10} {
			want := pattern(n, n)
			c.finish(c.command(write16(8, n/512), 0, want, 0))
			if got := c.good(read16(8, n/512), n, nil); !bytes.Equal(got.data, want) {
				t.Errorf("%+v: %d bytes differ", limits, n)
			}
			await(t, "an idle connection returns its loans", func() bool { return r.lent.Usage().UsedBytes == 0 })
		}
		c.logout()
	}
}

// A driver may grant less than its limits promise: no inline data, or the 32 bytes of older hns.
func TestAdapterGrantsLess(t *testing.T) {
	r := newRig(t, func(r *rig, _ *iscsi.Options, _ *iser.Options) {
		r.limits = &rdma.Limits{SendSGE: 16, ReadSGE: 16, Inline: 220, SendInvalidate: true}
	})
	for _, inline := range []int{0, 32} {
		r.strict.Grant(inline, 1)
		c := r.ready(dialing{})
		c.ping()
		c.good([]byte{0x12, 0, 0, 0, 36, 0}, 36, nil) // INQUIRY
		for _, n := range []int{512, 60 << 10} {
			want := pattern(n, n)
			c.finish(c.command(write16(8, n/512), 0, want, 0))
			if got := c.good(read16(8, n/512), n, nil); !bytes.Equal(got.data, want) {
				t.Errorf("%d inline: %d bytes differ", inline, n)
			}
		}
		c.logout()
	}
}

// Each way to give up a dead host must return its buffers without an orderly close.
func TestAdapterAbortsADeadHost(t *testing.T) {
	for _, way := range []string{"timeout", "reset", "new login"} {
		t.Run(way, func(t *testing.T) {
			r := newRig(t, func(r *rig, i *iscsi.Options, o *iser.Options) {
				r.limits, o.ReadTimeout, i.AbortWait = &rdmatest.SmallLimits, 10*patience, 50*time.Millisecond
				if way == "timeout" {
					o.ReadTimeout = 100 * time.Millisecond
				}
			})
			defer r.strict.Silence()()
			c, s := r.dialSilent(dialing{})
			c.login()
			c.run(make([]byte, 6), 0, nil)
			s.stop(true)
			c.command(write16(0, 512), 0, pattern(1, 262144), 8192)
			await(t, "the target reads what is to be written", s.holds)
			switch way {
			case "reset":
				other := r.ready(dialing{})
				other.managed(other.manage(pdu.LogicalUnitReset, 0))
			case "new login":
				again, _ := r.dialSilent(dialing{}) // has the same ISID
				again.login()
			}
			await(t, "the landing is given back", func() bool { return r.lent.Usage().UsedBytes == 0 })
		})
	}
}

func TestAdapterServesOthersDuringAnOrderlyClose(t *testing.T) {
	r := newRig(t, func(r *rig, _ *iscsi.Options, _ *iser.Options) { r.limits = &rdmatest.SmallLimits })
	defer r.strict.Silence()()
	r.ready(dialing{}).logout()
	await(t, "the close waits for the peer", func() bool { return r.strict.Waiting() == 1 })
	r.ready(dialing{}).good(read16(0, 8), 4096, nil)
}

func TestAdapterRegistersReadOnlyMemory(t *testing.T) {
	zeros, err := syscall.Mmap(-1, 0, 4096, syscall.PROT_READ, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Munmap(zeros) })
	newRig(t, func(r *rig, _ *iscsi.Options, o *iser.Options) {
		r.limits, o.ReadOnlyRegions = &rdmatest.SmallLimits, [][]byte{zeros}
	}).ready(dialing{}).ping()
}

// A small read leaves from the medium's memory, without a copy.
func TestAdapterSendsSmallReadsFromTheLoan(t *testing.T) {
	p, err := iwarp.New(iwarp.Options{})
	if err != nil {
		t.Fatal(err)
	}
	s := &spy{Provider: p}
	r := newRig(t, func(r *rig, _ *iscsi.Options, o *iser.Options) { o.Provider, r.limits = s, &rdmatest.SmallLimits })
	r.ready(dialing{}).good(read16(0, 8), 4096, nil)
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := bytesIn(s.sent, [][]byte{r.lent.Region()}); n != 4096 {
		t.Errorf("%d of 4096 bytes were sent from the loan", n)
	}
}

// No task waits for the completion of a small read, so the connection must bound its loans itself.
func TestAdapterReclaimsLoansFromAStalledPeer(t *testing.T) {
	r := newRig(t, func(r *rig, _ *iscsi.Options, o *iser.Options) {
		r.limits, r.iwarp.StallTimeout, o.ReadTimeout = &rdmatest.SmallLimits, 10*patience, 200*time.Millisecond
	})
	c, s := r.dialSilent(dialing{})
	s.Conn.(*net.TCPConn).SetReadBuffer(64 << 10)
	c.login()
	c.run(make([]byte, 6), 0, nil)
	s.stop(true)
	in := c.expose(64<<10, nil, rdma.RemoteWrite)
	defer in.free()
	defer s.stop(false)
	for range 120 {
		p := pdu.SCSICommand{Final: true, Read: true, EDTL: 64 << 10, ITT: c.tag(), CmdSN: c.sn(), ExpStatSN: c.stat}
		copy(p.CDB[:], read16(0, 128))
		var h pdu.Header
		p.Encode(&h)
		c.raw(message(head{first: 0x14, readTag: in.w.RKey(), readBase: in.w.Addr()}, &h, nil, nil)) // the target may have ended the connection
	}
	await(t, "the connection ends", func() bool { return r.target.Usage().Connections == 0 })
	if used := r.lent.Usage().UsedBytes; used != 0 {
		t.Errorf("%d bytes are still lent", used)
	}
}
