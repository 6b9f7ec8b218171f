package catalog

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// MaxLabelBytes bounds the keys and values of one volume together, and MaxLabels their number.
const (
	MaxLabels     = 32
	MaxLabelBytes = 2048
)

var labelKey = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._/-]{0,127}$`)

// CheckLabels says what is wrong with the labels of a volume.
func CheckLabels(labels map[string]string) error {
	bytes := 0
	for key, value := range labels {
		if !labelKey.MatchString(key) {
			return fmt.Errorf(`invalid label key %.130q: use 1 to 128 letters, digits and "._/-", starting with a letter or digit`, key)
		}
		if !utf8.ValidString(value) || strings.ContainsFunc(value, unicode.IsControl) {
			return fmt.Errorf("invalid value of label %s: use UTF-8 text without control characters", key)
		}
		bytes += len(key) + len(value)
	}
	if len(labels) > MaxLabels || bytes > MaxLabelBytes {
		return fmt.Errorf("the labels exceed the limit: use at most %d labels and %d bytes per volume", MaxLabels, MaxLabelBytes)
	}
	return nil
}

// SetLabels replaces the labels of a volume. The map must not be modified afterwards.
func (s *State) SetLabels(volume uuid.UUID, labels map[string]string) {
	if len(labels) == 0 {
		delete(s.Labels, volume)
		return
	}
	if s.Labels == nil {
		s.Labels = map[uuid.UUID]map[string]string{}
	}
	s.Labels[volume] = labels
}

// A cluster keeps the labels of each volume in a setting, which older nodes preserve.
const labelsPrefix = "labels/"

func readLabels(s *meta.State, volume uuid.UUID) (labels map[string]string) {
	if text := s.Setting(labelsPrefix + volume.String()); text == "" || json.Unmarshal([]byte(text), &labels) != nil {
		return nil
	}
	return labels
}

func writeLabels(s *meta.State, volume uuid.UUID, labels map[string]string) {
	var text []byte
	if len(labels) > 0 {
		text, _ = json.Marshal(labels) // strings always encode
	}
	putSetting(s, labelsPrefix+volume.String(), string(text))
}
