package gateway

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/isergate/isergate/iser/scsi"
)

// page is VPD page C0h of a volume with ack=local and flush=object, 5 writes behind.
func page() []byte {
	p, err := hex.DecodeString("00c0005c" + "0102040003000000" + "00000000" + "0000000000000007" + "0000000000000002" +
		strings.Repeat("00000000000000640000019b4d4c5800", 2) + strings.Repeat("00", 16) + "000000000000005f0000019b4d4c5000")
	if err != nil {
		panic(err) // written above
	}
	return p
}

// dumps are what programs print of a page.
func dumps(page []byte) map[string]string {
	text := map[string]string{"digits": hex.EncodeToString(page)}
	for at := 0; at < len(page); at += 16 {
		row := page[at:min(at+16, len(page))]
		half := fmt.Sprintf("% x", row[:min(8, len(row))])
		if len(row) > 8 {
			half += fmt.Sprintf("  % x", row[8:])
		}
		ascii := strings.Map(func(r rune) rune {
			if r < ' ' || r > '~' {
				return '.'
			}
			return r
		}, string(row)+"ab cd ef"[:min(8, 16-len(row))])
		text["sg_vpd -H"] += fmt.Sprintf(" %02x     %-47s    %s\n", at, half, ascii)
		text["sg_logs -H"] += fmt.Sprintf(" %02x     %s\n", at, half)
		text["sg_logs -HH"] += half + "\n"
		text["hexdump -C"] += fmt.Sprintf("%08x  %-48s  |%s|\n", at, half, ascii)
		text["od -tx1"] += fmt.Sprintf("%07o % x\n", at, row)
		var pairs []string
		for i := 0; i < len(row); i += 2 {
			pairs = append(pairs, hex.EncodeToString(row[i:min(i+2, len(row))]))
		}
		text["xxd"] += fmt.Sprintf("%08x: %-39s  %s\n", at, strings.Join(pairs, " "), ascii)
	}
	text["sg_vpd -H"] = "Vendor VPD page=0xc0  [PQual=0  Peripheral device type: disk]\n" + text["sg_vpd -H"]
	text["sg_logs -H"] = "    ISERGATE  volume  1\nLog page code=0x36, DS=0, SPF=0, page_len=0x6c\n" + text["sg_logs -H"]
	return text
}

func TestReadPersistencePage(t *testing.T) {
	want, err := ReadPersistencePage(page())
	if err != nil {
		t.Fatal(err)
	}
	if want.Policy.Ack != "local" || want.Policy.Flush != "object" || want.Policy.OnUnmet != "block" || !want.WriteCache || !want.ContractMet ||
		want.Epoch != 7 || want.Generation != 2 || want.Watermarks.Local.LSN != 100 || want.Watermarks.Object.LSN != 95 || want.Watermarks.Quorum.Time != nil {
		t.Errorf("%+v", want)
	}
	for from, text := range dumps(page()) {
		got, err := ReadPersistencePage([]byte(text))
		if err != nil || got.Watermarks.Object.LSN != want.Watermarks.Object.LSN || !got.Watermarks.Object.Time.Equal(*want.Watermarks.Object.Time) || got.Policy != want.Policy {
			t.Errorf("%s: %+v, %v:\n%s", from, got, err, text)
		}
		if _, err := ReadPersistencePage([]byte(text[:len(text)*3/4])); !errors.Is(err, scsi.ErrBadPersistence) {
			t.Errorf("%s, cut off: %v", from, err)
		}
	}
	for _, c := range []struct {
		input string
		err   error
		says  string
	}{
		{"", ErrNoDump, ErrNoDump.Error()},
		{"no page", ErrNoDump, ErrNoDump.Error()},
		{"<html>\n<p>Größe 4 µs</p>\n", ErrNoDump, ErrNoDump.Error()},
		{"\n", ErrNoDump, ErrNoDump.Error()},
		{"00", scsi.ErrNotPersistence, "1 bytes"},
		{"36 00 00 00", scsi.ErrBadPersistence, "7 log parameters are missing"},
		{"00 83 00 00", scsi.ErrNotPersistence, "begins with 00 83"},
		{"00 83", scsi.ErrNotPersistence, "begins with 00 83"},
		{"\x00\x83", scsi.ErrNotPersistence, "begins with 00 83"},
		{"\x7fELF", scsi.ErrNotPersistence, "begins with 7f 45"},
		{"\x00\xc0\x00\x5c\x02", scsi.ErrBadPersistence, "truncated, 5 bytes of 96"},
	} {
		if _, err := ReadPersistencePage([]byte(c.input)); !errors.Is(err, c.err) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%q: %v, not %q", c.input, err, c.says)
		}
	}
	next := page()
	next[4] = 2
	for from, input := range dumps(next) {
		if _, err := ReadPersistencePage([]byte(input)); !errors.Is(err, scsi.ErrBadPersistence) || !strings.Contains(err.Error(), "version 2") {
			t.Errorf("%s of a later version: %v", from, err)
		}
	}
}

func FuzzReadPersistencePage(f *testing.F) {
	f.Add(page())
	for _, text := range dumps(page()) {
		f.Add([]byte(text))
	}
	late := page()
	copy(late[72:], "\x00\x00\xe6\x77\xd2\x1f\xdc\x00") // the year 10000
	f.Add(late)
	f.Add([]byte("no page"))
	f.Fuzz(func(t *testing.T, input []byte) {
		p, err := ReadPersistencePage(input)
		if err == nil {
			_, err = json.Marshal(p)
		} else if errors.Is(err, scsi.ErrNotPersistence) || errors.Is(err, scsi.ErrBadPersistence) || errors.Is(err, ErrNoDump) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
	})
}
