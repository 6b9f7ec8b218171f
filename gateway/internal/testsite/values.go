package testsite

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"sync"
)

type SyncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *SyncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *SyncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

func Those[T any](list []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), func(x T) bool { return !keep(x) })
}

// Briefly formats a value without its empty fields.
func Briefly(value any) string {
	text, _ := json.Marshal(value)
	var fields map[string]json.RawMessage
	if json.Unmarshal(text, &fields) == nil {
		for name, field := range fields {
			if slices.Contains([]string{"null", "false", "0", `""`, "[]"}, string(field)) {
				delete(fields, name)
			}
		}
		text, _ = json.Marshal(fields)
	}
	return strings.NewReplacer(`\"`, `'`, `"`, "").Replace(string(text))
}

func Either[T any](condition bool, yes, no T) T {
	if condition {
		return yes
	}
	return no
}
