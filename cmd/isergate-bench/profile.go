package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// serialFunction matches the functions that run in one goroutine per node, connection or pair of nodes.
var serialFunction = regexp.MustCompile(`/isergate/.*/(\w+\.\(\*\w+\)\.\w+Loop|iscsi\.\(\*conn\)\.serve|forward\.\(\*\w+\)\.(?:Serve|keep))$`)

// profile returns the CPU time of each serial goroutine during d, on the node where it is highest.
// With -profile, it also saves the nodes' profiles.
func (s *site) profile(ctx context.Context, name string, d time.Duration) (map[string]time.Duration, error) {
	var mu sync.Mutex
	highest := map[string]time.Duration{}
	err := forEach(ctx, len(s.nodes), len(s.nodes), func(ctx context.Context, i int) error {
		zipped, err := get(ctx, http.DefaultClient, fmt.Sprintf("http://%s/debug/pprof/profile?seconds=%.0f", s.nodes[i].pprof, d.Seconds()))
		if err == nil && s.o.Profile != "" {
			err = os.WriteFile(filepath.Join(s.o.Profile, fmt.Sprintf("%s.%d.cpu", name, i+1)), zipped, 0o644)
		}
		if err != nil {
			return err
		}
		r, err := gzip.NewReader(bytes.NewReader(zipped))
		if err != nil {
			return err
		}
		profile, err := io.ReadAll(r)
		mu.Lock()
		defer mu.Unlock()
		for function, used := range serialCPU(profile) {
			highest[function] = max(highest[function], used)
		}
		return err
	})
	return highest, err
}

// serialCPU sums the samples of a CPU profile by their outermost serial function.
func serialCPU(encoded []byte) map[string]time.Duration {
	const ( // field numbers in pprof's profile.proto
		samples, locations, functions, stringTable = 2, 4, 5, 6
		sampleLocations, sampleValues              = 1, 2
		id, locationLines, functionName            = 1, 4, 2
	)
	profile := decodeMessage(encoded)
	byFunction, byLocation := map[uint64]string{}, map[uint64]string{}
	for _, b := range profile[functions] {
		f := decodeMessage(b)
		if i := f.last(functionName); i < uint64(len(profile[stringTable])) {
			if match := serialFunction.FindSubmatch(profile[stringTable][i]); match != nil {
				byFunction[f.last(id)] = strings.NewReplacer("(*", "", ")", "").Replace(string(match[1]))
			}
		}
	}
	for _, b := range profile[locations] {
		l := decodeMessage(b)
		for _, line := range l[locationLines] {
			if name := byFunction[decodeMessage(line).last(id)]; name != "" {
				byLocation[l.last(id)] = name
			}
		}
	}
	used := map[string]time.Duration{}
	for _, b := range profile[samples] {
		s := decodeMessage(b)
		for _, location := range slices.Backward(s.numbers(sampleLocations)) {
			if name := byLocation[location]; name != "" {
				used[name] += time.Duration(s.last(sampleValues))
				break
			}
		}
	}
	return used
}

// message has the encoded values of each field of a protocol buffer.
type message map[protowire.Number][][]byte

// decodeMessage stops at the first malformed field.
func decodeMessage(b []byte) message {
	m := message{}
	for {
		field, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			return m
		}
		_, _, tag := protowire.ConsumeTag(b)
		value := b[tag:n]
		if kind == protowire.BytesType {
			value, _ = protowire.ConsumeBytes(value)
		}
		m[field], b = append(m[field], value), b[n:]
	}
}

// numbers returns the integers of a field, packed or not.
func (m message) numbers(field protowire.Number) (all []uint64) {
	for b := slices.Concat(m[field]...); ; {
		v, n := protowire.ConsumeVarint(b)
		if n < 0 {
			return all
		}
		all, b = append(all, v), b[n:]
	}
}

func (m message) last(field protowire.Number) uint64 {
	if all := m.numbers(field); len(all) > 0 {
		return all[len(all)-1]
	}
	return 0
}
