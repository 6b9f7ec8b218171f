package volumelog

import (
	"strings"

	"github.com/google/uuid"
)

// A corrupt object stays in the bucket after its repair, until it is collected. It must not fail an
// inspection or a copy meanwhile.

// precedes reports whether key is needed only if the checkpoint, or a snapshot, refers to it.
func precedes(id uuid.UUID, key string, checkpoint Position) bool {
	role, at := roleOf(id, key)
	return role != RoleOther && at.Before(checkpoint)
}

// newestRecords holds, by prefix, the last key of each kind of record of which only that one counts.
type newestRecords map[string]string

func (r newestRecords) add(id uuid.UUID, key string) {
	for _, prefix := range []string{settingsPrefix(id), keyRecordPrefix(id), diskPrefix(id), damagePrefix(id)} {
		if strings.HasPrefix(key, prefix) {
			r[prefix] = max(r[prefix], key)
		}
	}
}

// of returns the last key of the same kind as key, or "".
func (r newestRecords) of(key string) string {
	for prefix, newest := range r {
		if strings.HasPrefix(key, prefix) {
			return newest
		}
	}
	return ""
}

func (r newestRecords) superseded(key string) bool { return key < r.of(key) }
