package driver

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// kubernetesKeys begins the parameters that the sidecars add or use themselves.
const kubernetesKeys = "csi.storage.k8s.io/"

var labelPair = regexp.MustCompile(`^([A-Za-z0-9][A-Za-z0-9._/-]{0,127})=(\P{Cc}*)$`)

// parameters are the settings that a claim's classes name. The other fields are nil.
type parameters struct {
	api.ChangeVolume
	labels             api.Labels
	encrypt, temporary bool
}

// parseParameters reads those of a StorageClass, and then those of a VolumeAttributesClass. A
// misspelled one is an error, not a weaker policy. The gateway checks levels and ranges.
func parseParameters(class, mutable map[string]string) (parameters, error) {
	p := parameters{labels: api.Labels{}}
	for _, key := range []string{"encrypt", "temporary"} {
		if _, found := mutable[key]; found {
			return p, invalid("parameter %q cannot be changed: set it in the StorageClass", key)
		}
	}
	for _, given := range []map[string]string{class, mutable} {
		for _, key := range slices.Sorted(maps.Keys(given)) {
			if err := p.set(key, given[key]); err != nil {
				return p, invalid("invalid parameter %.80q: %v", key, err)
			}
		}
	}
	return p, nil
}

func (p *parameters) set(key, text string) (err error) {
	switch key {
	case "ack":
		p.Ack = &text
	case "flush":
		p.Flush = &text
	case "onUnmet":
		p.OnUnmet = &text
	case "cache":
		p.Cache = &text
	case "recoveryPoint":
		p.RecoveryPointSeconds, err = parseSeconds(text)
	case "history":
		if text == "off" {
			text = "0s"
		}
		p.HistorySeconds, err = parseSeconds(text)
	case "encrypt":
		p.encrypt, err = parseBool(text)
	case "temporary":
		p.temporary, err = parseBool(text)
	case "maxIOPS":
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return errors.New("use a whole number")
		}
		p.MaxIOPS = &n
	case "maxBandwidth":
		size, err := units.ParseSize(strings.TrimSuffix(text, "/s"))
		if err != nil {
			return err
		}
		p.MaxBytesPerSecond = new(int64(size))
	case "labels":
		return p.addLabels(text)
	default:
		if !strings.HasPrefix(key, kubernetesKeys) {
			return errors.New("use ack, flush, onUnmet, recoveryPoint, history, cache, labels, encrypt, temporary, maxIOPS or maxBandwidth")
		}
	}
	return err
}

func (p *parameters) addLabels(text string) error {
	for pair := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' }) {
		match := labelPair.FindStringSubmatch(strings.TrimSpace(pair))
		if match == nil {
			return fmt.Errorf(`invalid label %.80q: use KEY=VALUE, with letters, digits and "._/-" in the key`, pair)
		}
		if strings.HasPrefix(match[1], ownLabels) {
			return fmt.Errorf("label %s is reserved for the driver: use a key that does not begin with %q", match[1], ownLabels)
		}
		p.labels[match[1]] = match[2]
	}
	return nil
}

func parseSeconds(text string) (*float64, error) {
	d, err := units.ParseDuration(text)
	return new(d.Seconds()), err
}

func parseBool(text string) (bool, error) {
	b, err := strconv.ParseBool(text)
	if err != nil {
		return false, errors.New("use true or false")
	}
	return b, nil
}

func orZero[T any](p *T) (value T) {
	if p != nil {
		value = *p
	}
	return value
}

// createRequest returns the gateway's request for a new volume, without its name and size.
func createRequest(r *csi.CreateVolumeRequest) (api.CreateVolume, error) {
	p, err := parseParameters(r.GetParameters(), r.GetMutableParameters())
	if err != nil {
		return api.CreateVolume{}, err
	}
	v := api.CreateVolume{
		Ack: orZero(p.Ack), Flush: orZero(p.Flush), OnUnmet: orZero(p.OnUnmet), Encrypt: p.encrypt, Labels: &p.labels,
		RecoveryPointSeconds: orZero(p.RecoveryPointSeconds), HistorySeconds: orZero(p.HistorySeconds),
		Limits: api.Limits{MaxIOPS: orZero(p.MaxIOPS), MaxBytesPerSecond: orZero(p.MaxBytesPerSecond)},
	}
	if mode := orZero(p.Cache); mode != api.CacheAuto { // the default must work with a token that may not pin
		v.Cache = mode
	}
	if p.temporary {
		p.labels[temporaryLabel] = "true"
	}

	from := r.GetVolumeContentSource()
	identity := []any{v.Ack, v.Flush, v.OnUnmet, v.RecoveryPointSeconds, v.Encrypt,
		v.Limits.MaxIOPS, v.Limits.MaxBytesPerSecond, from.GetSnapshot().GetSnapshotId(), from.GetVolume().GetVolumeId()}
	// A call that 0.3.0 began must have the same digest when it is repeated after an upgrade.
	if v.HistorySeconds != 0 || v.Cache != "" || len(p.labels) > 0 {
		identity = append(identity, v.HistorySeconds, v.Cache, p.labels)
	}
	text, err := json.Marshal(identity)
	p.labels[requestLabel] = digest(string(text))
	for label, key := range map[string]string{claimLabel: "pvc/name", namespaceLabel: "pvc/namespace"} {
		if value := r.GetParameters()[kubernetesKeys+key]; value != "" {
			p.labels[label] = value
		}
	}
	return v, err
}
