package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"
)

type verdict string

const (
	passed     verdict = "passed"
	failed     verdict = "FAILED"
	skipped    verdict = "SKIPPED"
	unfinished verdict = "unfinished"
	notRun     verdict = "not run"
)

// result describes the last run of a part on one source tree.
type result struct {
	Verdict   verdict
	Commit    string
	Began     time.Time
	Detail    string
	Time, CPU time.Duration
	Failures  int // of all runs on this tree, so that a retry does not hide a flaky test
}

// store is a directory that holds PART/KEY.json and PART/KEY.log.
type store string

func (s store) path(p part, extension string) string {
	return filepath.Join(string(s), p.name, p.key+extension)
}

// read reports a damaged record as unfinished, so that the part runs again.
func (s store) read(p part) (r result) {
	text, err := os.ReadFile(s.path(p, ".json"))
	if os.IsNotExist(err) {
		return result{Verdict: notRun}
	}
	if err != nil || json.Unmarshal(text, &r) != nil {
		return result{Verdict: unfinished}
	}
	return r
}

func (s store) write(p part, r result) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return os.WriteFile(s.path(p, ".json"), append(text, '\n'), 0o666)
}

// openLog locks and empties a part's log. The part's processes inherit the lock.
func (s store) openLog(p part) (*os.File, error) {
	path := s.path(p, ".log")
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return nil, err
	}
	log, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o666)
	if err != nil {
		return nil, err
	}
	if err = syscall.Flock(int(log.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err == nil {
		err = log.Truncate(0)
	} else if err == syscall.EWOULDBLOCK {
		err = fmt.Errorf("another run still writes %s: wait for it or stop it", path)
	}
	if err != nil {
		log.Close()
		return nil, err
	}
	return log, nil
}

// newest returns a part's last result on any tree.
func (s store) newest(p part) result {
	newest := result{Verdict: notRun}
	files, _ := os.ReadDir(filepath.Join(string(s), p.name)) // missing until the part has run
	for _, file := range files {
		p.key = strings.TrimSuffix(file.Name(), ".json")
		if r := s.read(p); r.Began.After(newest.Began) {
			newest = r
		}
	}
	return newest
}

func (r result) String() string {
	text := string(r.Verdict)
	if r.Detail != "" {
		text += ": " + r.Detail
	}
	if r.Verdict == passed && r.Failures > 0 {
		text += fmt.Sprintf(" (failed runs: %d)", r.Failures)
	}
	return text
}

func (s store) printTable(out io.Writer, parts []part) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	defer w.Flush()
	fmt.Fprintln(w, "PART\tCOMMIT\tMINUTES\tCPU\tRESULT")
	var current, outdated int
	for _, p := range parts {
		r, prefix := s.read(p), ""
		switch r.Verdict {
		case passed:
			current++
		case notRun:
			if r = s.newest(p); r.Verdict != notRun {
				prefix = "outdated, was "
				outdated++
			}
		}
		fmt.Fprintf(w, "%s\t%.8s\t%.1f\t%.1f\t%s%s\n", p.name, cmp.Or(r.Commit, "-"), r.Time.Minutes(), r.CPU.Minutes(), prefix, r)
	}
	fmt.Fprintf(w, "%d of %d parts passed, %d outdated. Logs are in %s.\n", current, len(parts), outdated, s)
}
