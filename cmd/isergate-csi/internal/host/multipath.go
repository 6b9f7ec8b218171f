package host

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// Device is a disk's multipath map.
type Device struct{ dir string }

func wwid(naa string) string { return "3" + naa }

// Find returns the map of the disk with an NAA.
func Find(naa string) (Device, bool) {
	for _, dir := range glob(root+"/sys/block", "dm-*") {
		if read(dir+"/dm/uuid") == "mpath-"+wwid(naa) {
			return Device{dir}, true
		}
	}
	return Device{}, false
}

// Path returns the device's file.
func (d Device) Path() string { return "/dev/" + filepath.Base(d.dir) }

// SizeBytes returns the size that the host knows.
func (d Device) SizeBytes() int64 { return sizeOf(d.dir) }

// HasExt4Errors reports whether the device has a mounted ext4 with errors since its last check.
func (d Device) HasExt4Errors() bool {
	count := read("/sys/fs/ext4/" + filepath.Base(d.dir) + "/errors_count")
	return count != "" && count != "0"
}

func (d Device) name() string { return read(d.dir + "/dm/name") }

// has reports whether a block device, such as sda, is a path of the map.
func (d Device) has(name string) bool { return name != "" && len(glob(d.dir, "slaves/"+name)) > 0 }

func sizeOf(dir string) int64 {
	sectors, _ := strconv.ParseInt(read(dir+"/size"), 10, 64) // 0 if the device is gone
	return 512 * sectors
}

// register lets multipathd map a disk, whatever its find_multipaths is.
func (h *Host) register(ctx context.Context, naa string) error {
	err := h.run(ctx, "multipath", "-a", wwid(naa))
	if err == nil {
		return nil
	}
	verbose := h.run(ctx, "multipath", "-v3", "-a", wwid(naa)) // only this level names a blacklist
	if verbose == nil {
		return nil
	}
	if strings.Contains(verbose.Error(), wwid(naa)+": wwid blacklisted") {
		return blacklistError(naa)
	}
	return err
}

func blacklistError(naa string) error {
	return fmt.Errorf(`a blacklist in multipath's configuration hides disk %s: find it with "multipathd show blacklist", `+
		"add an entry of the same kind to blacklist_exceptions, and reconfigure multipathd", naa)
}

// awaitMap waits until the map has all of the paths.
func (h *Host) awaitMap(ctx context.Context, naa string, paths []path) (d Device, err error) {
	nudged, blacklisted := time.Now(), false
	err = await(ctx, deviceTimeout, func() error {
		var missing []string
		var exists bool
		d, exists = Find(naa)
		for _, p := range paths {
			if name := p.name(); !exists || !d.has(name) {
				missing = append(missing, name)
			}
		}
		if missing == nil && read(d.dir+"/dm/suspended") == "0" && d.SizeBytes() > 0 {
			return nil
		}
		// multipathd adds new devices by itself, but not those left by an interrupted removal.
		if time.Since(nudged) > 3*time.Second {
			for _, name := range missing {
				reply, _ := h.output(ctx, "multipathd", "add", "path", name) // the next round shows the result
				blacklisted = blacklisted || strings.Contains(reply, "blacklisted")
			}
			nudged = time.Now()
		}
		if blacklisted {
			return blacklistError(naa)
		}
		return fmt.Errorf("the multipath map of disk %s lacks %s: check that multipathd runs", naa, strings.Join(missing, ", "))
	})
	if err != nil {
		return Device{}, err
	}
	for _, p := range paths {
		if found, err := p.inquire(); err == nil && found != naa {
			return Device{}, fmt.Errorf("%s leads to disk %q instead of %s", p.name(), found, naa)
		}
		// Wait out a stall of the gateway instead of failing after 180 s. Linux before 5.10 cannot.
		for _, file := range glob(p.dir, "scsi_disk/*/max_retries") {
			if err := h.write(file, "-1"); err != nil {
				return Device{}, err
			}
		}
	}
	return d, nil
}

// Grow makes a connected disk's map as large as the disk, which must have at least minBytes.
func (h *Host) Grow(ctx context.Context, a api.Attachment, d Device, minBytes int64) error {
	h.replacing.RLock()
	defer h.replacing.RUnlock()
	for _, p := range pathsOf(a) {
		if !p.session.up() {
			return fmt.Errorf("cannot resize disk %s while its path to %s is down", a.NAA, p.session.portal())
		}
		if err := h.write(p.dir+"/rescan", "1"); err != nil {
			return err
		}
		minBytes = max(minBytes, sizeOf(root+"/sys/block/"+p.name()))
	}
	if d.SizeBytes() >= minBytes {
		return nil
	}
	if err := h.run(ctx, "multipathd", "resize", "map", d.name()); err != nil {
		return err
	}
	return await(ctx, deviceTimeout, func() error {
		if size := d.SizeBytes(); size < minBytes {
			return fmt.Errorf("disk %s has %d bytes instead of %d", a.NAA, size, minBytes)
		}
		return nil
	})
}

// Abandon fails the I/O that waits for a path of a revoked disk, which would block its unmounting.
func (h *Host) Abandon(ctx context.Context, a api.Attachment) error {
	d, connected := Find(a.NAA)
	if !connected {
		return nil
	}
	h.Log.Warn("disk was detached by force; failing its pending I/O", "naa", a.NAA)
	return h.run(ctx, "multipathd", "disablequeueing", "map", d.name())
}

func (h *Host) removeMap(ctx context.Context, naa string) error {
	// udev opens the map briefly after each change.
	return await(ctx, 10*time.Second, func() error {
		d, exists := Find(naa)
		if !exists {
			return nil
		}
		err := h.run(ctx, "multipath", "-f", d.name())
		if _, exists = Find(naa); exists {
			return errors.Join(fmt.Errorf("cannot remove %s: close what has it open", d.Path()), err)
		}
		return nil
	})
}
