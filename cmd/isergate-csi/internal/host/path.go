package host

import (
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
)

// path is the SCSI device of one LUN on one session.
type path struct {
	dir     string // in sysfs
	session session
}

// paths returns the session's devices whose LUN matches a pattern.
func (s session) paths(lun string) (all []path) {
	for _, dir := range glob(string(s), "device/target*/*:*:*:"+lun) {
		all = append(all, path{dir, s})
	}
	return all
}

// pathsOf returns a disk's devices, and those at its LUN that never identified themselves.
func pathsOf(a api.Attachment) (all []path) {
	for _, s := range sessionsOf(a.Target) {
		for _, p := range s.paths(fmt.Sprint(a.LUN)) {
			if naa := p.naa(); naa == a.NAA || naa == "" {
				all = append(all, p)
			}
		}
	}
	return all
}

// naa returns the identifier that the kernel read when it created the device.
func (p path) naa() string { return strings.TrimPrefix(read(p.dir+"/wwid"), "naa.") }

// name returns the block device's name, such as sda, or "" if there is none yet.
func (p path) name() string {
	for _, dir := range glob(p.dir, "block/*") {
		return filepath.Base(dir)
	}
	return ""
}

// sgIOHeader is struct sg_io_hdr of <scsi/sg.h>.
type sgIOHeader struct {
	interfaceID, direction                         int32
	commandLength, senseLength                     uint8
	vectors                                        uint16
	dataLength                                     uint32
	data, command, sense                           *byte
	timeoutMillis, flags                           uint32
	packID                                         int32
	user                                           uintptr
	status, maskedStatus, messageStatus, senseUsed uint8
	hostStatus, driverStatus                       uint16
	residual                                       int32
	duration, info                                 uint32
}

const (
	sgIO         = 0x2285
	sgFromDevice = -3

	checkCondition = 2
	illegalRequest = 5
)

// inquire asks the gateway which disk is at the LUN now. It returns "" if there is none.
func (p path) inquire() (naa string, err error) {
	if !p.session.up() || p.name() == "" {
		return "", fmt.Errorf("%s is not ready", p.dir)
	}
	f, err := os.OpenFile(root+"/dev/"+p.name(), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	defer f.Close()
	page, sense := make([]byte, 1024), make([]byte, 32)
	command := []byte{0x12, 1, 0x83, byte(len(page) >> 8), byte(len(page)), 0} // INQUIRY, Device Identification
	header := &sgIOHeader{
		interfaceID: 'S', direction: sgFromDevice, timeoutMillis: 10_000,
		command: &command[0], commandLength: uint8(len(command)),
		data: &page[0], dataLength: uint32(len(page)),
		sense: &sense[0], senseLength: uint8(len(sense)),
	}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), sgIO, uintptr(unsafe.Pointer(header))); errno != 0 {
		return "", fmt.Errorf("INQUIRY to %s: %w", f.Name(), errno)
	}
	switch {
	case header.status == checkCondition && sense[2]&0xF == illegalRequest:
		return "", nil
	case header.status != 0 || header.hostStatus != 0:
		return "", fmt.Errorf("INQUIRY to %s: status %#x, host status %#x", f.Name(), header.status, header.hostStatus)
	}
	return parseNAA(page), nil
}

// parseNAA returns the logical unit's NAA designator in a Device Identification page (SPC-4, 7.8.6), or "".
func parseNAA(page []byte) string {
	if len(page) < 4 || page[0] != 0 { // not a connected disk
		return ""
	}
	rest := page[4:min(len(page), 4+int(page[2])<<8+int(page[3]))]
	for len(rest) >= 4 && len(rest) >= 4+int(rest[3]) {
		const unitNAA = 0x03 // association 0, designator type 3
		designator := rest[4 : 4+int(rest[3])]
		if rest[1]&0x3F == unitNAA && len(designator) == 16 {
			return hex.EncodeToString(designator)
		}
		rest = rest[4+len(designator):]
	}
	return ""
}

// Revoked reports whether the gateway says that the host no longer has a disk. It is false if no node answers.
func Revoked(a api.Attachment) bool {
	revoked := false
	for _, s := range sessionsOf(a.Target) {
		for _, p := range s.paths(fmt.Sprint(a.LUN)) {
			naa, err := p.inquire()
			if naa == a.NAA {
				return false
			}
			revoked = revoked || err == nil
		}
	}
	return revoked
}
