package iser_test

import (
	"bytes"
	"path"
	"reflect"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/isergate/isergate/iser"
	"github.com/isergate/isergate/iser/internal/rdmatest"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iwarp"
	"github.com/isergate/isergate/iser/rdma"
)

// TestStrict repeats the datamover's tests on the strict provider, which newRig selects by the
// name of the test.
func TestStrict(t *testing.T) {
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
