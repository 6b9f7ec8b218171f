package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"
)

func canRunTgt() bool {
	_, err := exec.LookPath("tgtd")
	return err == nil && os.Geteuid() == 0
}

// writeThrough is what tgt-admin makes of "write-cache off": a caching page without WCE. tgtd then calls fdatasync
// after each write. Its default is WCE, and writes stay in the page cache.
const writeThrough = "mode_page=8:0:18:0x10:0:0xff:0xff:0:0:0xff:0xff:0xff:0xff:0x80:0x14:0:0:0:0:0:0"

type sessionValue struct{ name, value string }

// sessionValues are what isergate declares, so that both move data in pieces of the same size; tgtd's own defaults
// are smaller.
var sessionValues = []sessionValue{
	{"MaxRecvDataSegmentLength", "262144"},
	{"MaxXmitDataSegmentLength", "262144"},
	{"MaxBurstLength", "1048576"},
	{"FirstBurstLength", "65536"},
	{"MaxOutstandingR2T", "8"},
	{"InitialR2T", "No"},
	{"ImmediateData", "Yes"},
}

// tgt is a tgtd whose LUNs are files.
type tgt struct {
	h       *harness
	control string // number of the control port
	driver  string // iscsi or iser
	portal  string
	process *process
}

// tgtLayout is what a tgtd serves.
type tgtLayout struct {
	store  string // rdwr, which uses threads, or aio
	values []sessionValue
	sizes  []int64 // of the LUNs
}

// newTgt starts tgtd with a data LUN of size bytes.
func (h *harness) newTgt(ctx context.Context, size int64) (*tgt, error) {
	t, err := h.startTgt("iscsi")
	if err != nil {
		return nil, err
	}
	return t, t.configure(ctx, tgtLayout{"rdwr", sessionValues, []int64{size, commitVolumeBytes}})
}

// startTgt starts tgtd with further arguments. It serves nothing until it is configured.
func (h *harness) startTgt(driver string, args ...string) (*tgt, error) {
	port, err := h.holdPort()
	if err != nil {
		return nil, err
	}
	t := &tgt{h: h, control: strconv.Itoa(1000 + os.Getpid()%30000), driver: driver, portal: fmt.Sprintf("127.0.0.1:%d", port)}
	args = append([]string{"-f", "-C", t.control, "--iscsi", "portal=" + t.portal}, args...)
	if t.process, err = h.launcher.start("tgtd", h.dir, exec.Command("tgtd", args...)); err != nil {
		return nil, err
	}
	h.cleanup = append(h.cleanup, t.close)
	h.report.Machine.Tgt = output("tgtd", "--version")
	return t, nil
}

func (t *tgt) configure(ctx context.Context, layout tgtLayout) error {
	if err := poll(ctx, startPatience, func() (bool, error) {
		if err := t.process.ended(); err != nil {
			return false, err
		}
		return t.admin(ctx, "--op", "show", "--mode", "sys") == nil, nil
	}); err != nil {
		return fmt.Errorf("wait for tgtd: %w: %s", err, t.process.tail())
	}
	steps := [][]string{{"--op", "new", "--mode", "target", "--tid", "1", "-T", targetName}}
	for _, v := range layout.values {
		steps = append(steps, []string{"--op", "update", "--mode", "target", "--tid", "1", "--name", v.name, "--value", v.value})
	}
	for i, size := range layout.sizes {
		lun := dataLUN + i
		image := filepath.Join(t.h.dir, fmt.Sprintf("tgt-lun%d", lun))
		if err := os.WriteFile(image, nil, 0o600); err != nil {
			return err
		}
		if err := os.Truncate(image, size); err != nil {
			return err
		}
		steps = append(steps, []string{"--op", "new", "--mode", "logicalunit", "--tid", "1", "--lun", strconv.Itoa(lun), "--bstype", layout.store, "-b", image},
			[]string{"--op", "update", "--mode", "logicalunit", "--tid", "1", "--lun", strconv.Itoa(lun), "--params", writeThrough})
	}
	steps = append(steps, []string{"--op", "bind", "--mode", "target", "--tid", "1", "-I", "ALL"})
	if t.driver == "iser" { // it also wants the initiator's name
		steps = append(steps, []string{"--op", "bind", "--mode", "target", "--tid", "1", "--initiator-name", initiatorName})
	}
	for _, step := range steps {
		if err := t.admin(ctx, step...); err != nil {
			return err
		}
	}
	return nil
}

func (t *tgt) admin(ctx context.Context, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, "tgtadm", append([]string{"-C", t.control, "--lld", t.driver}, args...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("tgtadm %q: %w: %s", args, err, out)
	}
	return nil
}

// close ends tgtd, which takes no notice of SIGTERM while it has targets.
func (t *tgt) close() {
	t.process.kill()
	_ = os.Remove("/var/run/tgtd/socket." + t.control)
	_ = os.Remove("/var/run/tgtd/socket." + t.control + ".lock")
}
