package audit

import (
	"encoding/json"
	"strings"

	"github.com/isergate/isergate/gateway/api"
)

// Limits of the fields that a caller controls, in encoded bytes. An entry stays below 2 KiB.
const (
	maxPath    = 560 // holds a target's and an initiator's name
	maxRequest = 1024
	maxChanges = 1400 // of an import, whose path and request are short
	ellipsis   = "..."
)

// shorten bounds an entry. It cuts the values of a request one by one, so that padding in one field
// does not hide another, and the request remains JSON.
func shorten(e api.AuditEntry) api.AuditEntry {
	e.Path, e.Changes = cut(e.Path, maxPath), cut(e.Changes, maxChanges)
	var fields map[string]json.RawMessage
	if !fits(e.Request, maxRequest) && json.Unmarshal([]byte(e.Request), &fields) == nil {
		for limit := 256; limit >= 16 && !fits(e.Request, maxRequest); limit /= 2 {
			short := make(map[string]any, len(fields))
			for name, value := range fields {
				short[name] = value
				if text := string(value); len(text) > limit {
					_ = json.Unmarshal(value, &text) // only a string changes it, by losing its quotes
					short[name] = cut(text, limit)
				}
			}
			text, _ := json.Marshal(short) // strings and valid JSON always encode
			e.Request = string(text)
		}
	}
	e.Request = cut(e.Request, maxRequest)
	return e
}

// fits reports whether a text takes at most limit bytes as a JSON string.
func fits(text string, limit int) bool {
	if len(text) > limit {
		return false
	}
	if len(text) < limit/7 { // an escape has six bytes
		return true
	}
	encoded, _ := json.Marshal(text) // a string always encodes
	return len(encoded) <= limit
}

func cut(text string, limit int) string {
	short := text
	for n := min(len(text), limit-len(ellipsis)-2); !fits(short, limit); n = n * 3 / 4 {
		short = strings.ToValidUTF8(text[:n], "") + ellipsis
	}
	return short
}
