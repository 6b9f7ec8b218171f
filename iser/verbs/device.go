//go:build verbs && cgo

package verbs

// #cgo LDFLAGS: -ldl
// #include "shim.h"
import "C"

import (
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/iser/rdma"
)

const (
	maxElements   = 16       // more would only enlarge every entry of the send queue
	softIWARP     = 0x626d74 // vendor ID of siw
	softRoCE      = 0xffffff // vendor ID of rxe
	removalPeriod = 500 * time.Millisecond
)

// verbsNodes has an entry for each device that exists. Tests of the stand-in adapter replace it.
var verbsNodes = "/sys/class/infiniband_verbs/"

// Built reports whether this build can use adapters.
const Built = true

// Load loads the libraries, once.
func Load() error { return load() }

var load = sync.OnceValue(func() error {
	if text := C.vs_load(); text != nil {
		return fmt.Errorf("%w (%s): install librdmacm1 and ibverbs-providers (rpm: librdmacm), and restart", ErrNoLibraries, C.GoString(text))
	}
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit) == nil {
		limit.Cur = limit.Max
		_ = unix.Setrlimit(unix.RLIMIT_MEMLOCK, &limit) // Register reports a limit that is too low
	}
	return nil
})

var _ rdma.Adapter = (*device)(nil)

// device implements Device. librdmacm owns its context.
type device struct {
	ctx     *C.struct_ibv_context
	name    string
	iwarp   bool
	attr    C.struct_ibv_device_attr
	limits  func() rdma.Limits
	vectors atomic.Uint32 // spreads completion queues over the interrupts
	// exposeSinks: the buffer of an RDMA Read needs remote write access, as on iWARP hardware.
	exposeSinks bool
	quirks      atomic.Pointer[quirks] // nil outside tests

	mu      sync.Mutex // orders additions to objects with the closing of removed
	objects sync.WaitGroup
	removed chan struct{}
}

// quirks let tests make a software device behave like other drivers.
type quirks struct {
	grant func(*rdma.QPAttr) // lowers the sizes of a new queue pair
	wait  func(call string)  // runs with each call that may wait for the network
}

func (d *device) mayWait(call string) {
	if q := d.quirks.Load(); q != nil && q.wait != nil {
		q.wait(call)
	}
}

// deviceLocked returns the device of a context, or nil. cm.mu is held.
func deviceLocked(ctx *C.struct_ibv_context) *device {
	if ctx != nil && cm.devices[ctx] == nil {
		scanLocked()
	}
	return cm.devices[ctx]
}

// scanLocked finds new devices. The library opens them all, so all must be watched for removal.
func scanLocked() {
	var n C.int
	list := C.vs_rdma_get_devices(&n)
	if list == nil {
		return
	}
	var watchers sync.WaitGroup
	for _, ctx := range unsafe.Slice(list, n) {
		if cm.devices[ctx] != nil {
			continue
		}
		d := &device{ctx: ctx, name: C.GoString(&ctx.device.name[0]), removed: make(chan struct{})}
		C.vs_ibv_query_device(ctx, &d.attr) // with zero limits, CreateQP fails
		d.iwarp = ctx.device.transport_type == C.IBV_TRANSPORT_IWARP
		d.exposeSinks = d.iwarp && d.attr.vendor_id != softIWARP
		d.limits = sync.OnceValue(d.probe)
		cm.devices[ctx] = d
		watchers.Go(d.watch)
	}
	go func() {
		watchers.Wait()
		C.vs_rdma_free_devices(list) // the list keeps the contexts alive
	}()
}

// watch handles the events of a device until it is removed. Only sysfs shows every removal.
func (d *device) watch() {
	stop, err := onReadable(d.ctx.async_fd, d.readEvents)
	node := verbsNodes + C.GoString(&d.ctx.device.dev_name[0])
	first, _ := os.Stat(node)
	for range time.Tick(removalPeriod) {
		if now, err := os.Stat(node); os.IsNotExist(err) || err == nil && !os.SameFile(first, now) {
			break
		}
	}
	d.mu.Lock()
	close(d.removed)
	d.mu.Unlock()
	d.fail(fmt.Errorf("%w: device %s was removed", rdma.ErrTransport, d.name))
	d.objects.Wait()
	if err == nil {
		stop()
	}

	// rxe and siw block their removal until the context is closed, but librdmacm never closes that
	// of the last device. Release the files, and leave the library descriptors that it may close.
	cm.mu.Lock()
	defer cm.mu.Unlock()
	if null, err := os.Open(os.DevNull); err == nil {
		_ = unix.Dup3(int(null.Fd()), int(d.ctx.async_fd), unix.O_CLOEXEC)
		_ = unix.Dup3(int(null.Fd()), int(d.ctx.cmd_fd), unix.O_CLOEXEC)
		null.Close()
	}
	delete(cm.devices, d.ctx)
}

func (d *device) readEvents() {
	var event C.struct_ibv_async_event
	for C.vs_ibv_get_async_event(d.ctx, &event) == 0 {
		var handle func(*endpoint)
		switch event.event_type {
		case C.IBV_EVENT_QP_ACCESS_ERR:
			handle = func(e *endpoint) { e.fail(rdma.ErrAccess) }
		case C.IBV_EVENT_QP_FATAL, C.IBV_EVENT_QP_REQ_ERR:
			handle = func(e *endpoint) { e.fail(rdma.ErrTransport) }
		case C.IBV_EVENT_COMM_EST:
			handle = func(e *endpoint) { go e.notifyEstablished() } // it needs e.mu, which comes before cm.mu
		case C.IBV_EVENT_DEVICE_FATAL:
			d.fail(fmt.Errorf("%w: device %s failed", rdma.ErrTransport, d.name))
		}
		if handle != nil {
			d.withEndpoint((*(**C.struct_ibv_qp)(unsafe.Pointer(&event.element))).qp_num, handle)
		}
		C.vs_ibv_ack_async_event(&event) // destroying a queue pair waits for this
	}
}

// withEndpoint calls f under cm.mu with the endpoint of a queue pair, if it has one.
func (d *device) withEndpoint(qp C.uint32_t, f func(*endpoint)) {
	cm.mu.Lock()
	defer cm.mu.Unlock()
	for _, e := range cm.endpoints {
		if e.dev == d && e.qp != nil && e.qp.num == uint32(qp) {
			f(e)
		}
	}
}

// fail ends all endpoints of the device.
func (d *device) fail(err error) {
	cm.mu.Lock()
	defer cm.mu.Unlock()
	for _, e := range cm.endpoints {
		if e.dev == d {
			e.fail(err)
		}
	}
}

// hold counts a new object, which must call d.objects.Done when it is destroyed.
func (d *device) hold() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	select {
	case <-d.removed:
		return fmt.Errorf("%w: %s was removed", ErrNoDevice, d.name)
	default:
		d.objects.Add(1)
		return nil
	}
}

func (d *device) Name() string             { return "verbs" }
func (d *device) Removed() <-chan struct{} { return d.removed }
func (d *device) Limits() rdma.Limits      { return d.limits() }

// probe finds the limits. That of inline data can only be found by creating queue pairs.
func (d *device) probe() rdma.Limits {
	l := rdma.Limits{SendSGE: min(int(d.attr.max_sge), maxElements), ReadSGE: 1}
	if !d.exposeSinks {
		l.ReadSGE = max(1, min(int(d.attr.max_sge_rd), l.SendSGE))
	}
	pd, err := d.AllocPD()
	if err != nil {
		return l
	}
	defer pd.Close()
	// User-space drivers implement Send with Invalidate along with these windows. The capability
	// flags describe only the kernel's driver.
	if mw := C.ibv_alloc_mw(pd.(*domain).pd, C.IBV_MW_TYPE_2); mw != nil {
		C.ibv_dealloc_mw(mw)
		l.SendInvalidate = true
	}
	cq, err := d.CreateCQ(2)
	if err != nil {
		return l
	}
	defer cq.Close()
	for _, size := range []int{220, 96, 80} {
		attr := initAttr(rdma.QPAttr{SendCQ: cq, RecvCQ: cq, MaxSend: 1, MaxRecv: 1, MaxSendSGE: l.SendSGE, MaxRecvSGE: 1, MaxInline: size})
		if qp := C.vs_ibv_create_qp(pd.(*domain).pd, attr); qp != nil {
			C.vs_ibv_destroy_qp(qp)
			got := d.granted(attr)
			l.Inline, l.SendSGE = min(size, got.MaxInline), min(l.SendSGE, got.MaxSendSGE)
			l.ReadSGE = min(l.ReadSGE, l.SendSGE)
			break
		}
	}
	return l
}
