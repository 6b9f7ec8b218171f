package scsi_test

import (
	"bytes"
	"testing"

	"github.com/isergate/isergate/iser/scsi/scsitest"
)

func TestObsoleteBitsChangeNoResult(t *testing.T) {
	r := newRig(t, scsitest.NewMedium(100, 512))
	r.good(rw(0x2A, 0, 3, 1), fill(512, 7), 0)
	for command, bits := range map[string]byte{
		"00 00 0000 00 00":                      0xE0,
		"03 00 0000 12 00":                      0xE0,
		"08 00 0003 01 00":                      0xE0,
		"0A 00 0009 01 00":                      0xE0,
		"12 00 0000 24 00":                      0x20,
		"12 01 8300 FF 00":                      0xE0,
		"15 10 0000 00 00":                      0xE0,
		"16 00 0000 00 00":                      0xE0,
		"17 00 0000 00 00":                      0xE0,
		"1A 00 3F00 FF 00":                      0xF0,
		"1B 00 0000 01 00":                      0xE0,
		"1E 00 0000 02 00":                      0xE0,
		"25 00 00000000 00 0000 00":             0xE1,
		"28 00 00000003 00 0001 00":             0x07,
		"2A 00 00000009 00 0001 00":             0x07,
		"2F 00 00000003 00 0001 00":             0x01,
		"35 00 00000000 00 0000 00":             0xE1,
		"4D 00 40000000 00 00FF 00":             0xE2,
		"5A 00 3F000000 00 00FF 00":             0xE0,
		"A0 00 00 000000 00000100 00 00":        0xE0,
		"9E 10 0000000000000000 00000020 00 00": 0xE0,
	} {
		c := cdb(command)
		want := r.good(c, fill(512, 1), 512)
		c[1] |= bits
		if got := r.good(c, fill(512, 1), 512); !bytes.Equal(got, want) {
			t.Errorf("CDB % x returned % x, want % x", c, got, want)
		}
	}
	if _, fua := r.m.Flushes(); fua != 1 {
		t.Errorf("%d writes reached the flush level, want the one with FUA_NV", fua)
	}
}

func TestUnsafeObsoleteBitsAreRefused(t *testing.T) {
	r := newRig(t, scsitest.NewMedium(100, 512))
	for _, command := range []string{
		"16 10 0000 00 00",          // RESERVE for a third party
		"16 01 0000 00 00",          // RESERVE of an extent
		"41 02 00000000 00 0001 00", // LBDATA
		"41 04 00000000 00 0001 00", // PBDATA
	} {
		r.want(cdb(command), fill(512, 1), 0, "05/24/00")
	}
}
