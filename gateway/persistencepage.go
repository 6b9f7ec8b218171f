package gateway

import (
	"bytes"
	"encoding/hex"
	"errors"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/iser/scsi"
)

// PersistencePage is what VPD page C0h and log page 36h of a LUN say.
type PersistencePage struct {
	Policy      api.Policy     `json:"policy"`      // in force: with the write cache switched off, ack is flush
	WriteCache  bool           `json:"write_cache"` // WCE
	ContractMet bool           `json:"contract_met"`
	Epoch       uint64         `json:"epoch"`
	Generation  uint64         `json:"generation"`
	Watermarks  api.Watermarks `json:"watermarks"`
}

// ErrNoDump is in the error of ReadPersistencePage if the input is empty, or text without bytes in hexadecimal.
var ErrNoDump = errors.New("neither raw bytes nor a hex dump")

// ReadPersistencePage decodes one of the two pages, told apart by their headers, from its bytes or from a dump of them in hexadecimal: of
// sg_logs and sg_vpd (-H, -HH), hexdump -C, xxd, od -tx1, or digits alone. An error Is scsi.ErrNotPersistence, scsi.ErrBadPersistence
// or ErrNoDump.
func ReadPersistencePage(input []byte) (PersistencePage, error) {
	pages := [][]byte{input}
	if isText(input) { // no page begins with two characters of text
		pages = [][]byte{digits(input), dump(input)}
	}
	err := ErrNoDump
	for _, page := range pages {
		if len(page) == 0 {
			continue
		}
		var p scsi.Persistence
		if p, err = scsi.DecodePersistence(page); err == nil {
			return describePage(p), nil
		}
	}
	return PersistencePage{}, err
}

// isText tells whether all bytes are characters of text.
func isText(input []byte) bool {
	return utf8.Valid(input) && bytes.IndexFunc(input, func(r rune) bool { return !unicode.IsPrint(r) && !unicode.IsSpace(r) }) < 0
}

func describePage(p scsi.Persistence) PersistencePage {
	mark := func(w scsi.Watermark) api.Watermark {
		return volume.APIWatermark(cache.Watermark{LSN: cache.LSN(w.LSN), Time: w.Time})
	}
	return PersistencePage{
		Policy:     api.Policy{Ack: cache.Level(p.Ack).String(), Flush: cache.Level(p.Flush).String(), OnUnmet: cache.OnUnmet(p.OnUnmet).String()},
		WriteCache: p.WriteCache, ContractMet: p.Met, Epoch: p.Epoch, Generation: p.Generation,
		Watermarks: api.Watermarks{Acked: mark(p.Acked), Local: mark(p.Local), Quorum: mark(p.Quorum), Object: mark(p.Object)},
	}
}

// digits is text of hexadecimal digits and white space alone, or nil.
func digits(text []byte) []byte {
	page, err := hex.DecodeString(string(bytes.Join(bytes.Fields(text), nil)))
	if err != nil {
		return nil
	}
	return page
}

// dump collects the bytes of a hexadecimal dump: lines of an address that may be absent, up to 16 bytes in groups of one or two, and text that
// may be absent. Other lines are passed over.
func dump(text []byte) (page []byte) {
	for line := range strings.Lines(string(text)) {
		page = append(page, dumpLine(strings.TrimRight(line, "\r\n"), len(page))...)
	}
	return page
}

// dumpLine returns the bytes of one line of a dump, at bytes having come before.
func dumpLine(line string, at int) (out []byte) {
	rest := strings.TrimLeft(line, " \t")
	first, after, _ := strings.Cut(rest, " ")
	address, colon := strings.CutSuffix(first, ":")
	n, err := strconv.ParseUint(address, 16, 63)
	// One or two digits that a single space follows are a byte.
	if isAddress := colon || len(address) > 4 || strings.HasPrefix(after, " ") && n == uint64(at); err == nil && isAddress {
		rest = strings.TrimLeft(after, " ")
	}
	for len(out) < 16 && rest != "" {
		group, after, _ := strings.Cut(rest, " ")
		b, err := hex.DecodeString(group)
		if err != nil || len(b) == 0 || len(b) > 2 {
			break
		}
		out = append(out, b...)
		rest = strings.TrimLeft(after, " ")
		if gap := 1 + len(after) - len(rest); gap > 2 || gap == 2 && len(out)%8 != 0 {
			break // what follows is text
		}
	}
	return out
}
