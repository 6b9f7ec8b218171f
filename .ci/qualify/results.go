package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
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

// result describes the last run of a part on a commit.
type result struct {
	Verdict   verdict
	Detail    string
	Time, CPU time.Duration
	Failures  int // of all runs on this commit, so that a retry does not hide a flaky test
}

// store is a directory that holds COMMIT/PART.json and COMMIT/PART.log.
type store string

func (s store) path(commit, part, extension string) string {
	return filepath.Join(string(s), commit, part+extension)
}

// read reports a damaged record as unfinished, so that the part runs again.
func (s store) read(commit, part string) (r result) {
	text, err := os.ReadFile(s.path(commit, part, ".json"))
	if os.IsNotExist(err) {
		return result{Verdict: notRun}
	}
	if err != nil || json.Unmarshal(text, &r) != nil {
		return result{Verdict: unfinished}
	}
	return r
}

func (s store) write(commit, part string, r result) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return os.WriteFile(s.path(commit, part, ".json"), append(text, '\n'), 0o666)
}

// openLog locks and empties a part's log. The part's processes inherit the lock.
func (s store) openLog(commit, part string) (*os.File, error) {
	path := s.path(commit, part, ".log")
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

// newest returns a part's result on the first of the commits that has one.
func (s store) newest(part string, commits []string) (commit string, r result) {
	for _, commit := range commits {
		if r = s.read(commit, part); r.Verdict != notRun {
			return commit, r
		}
	}
	return "-", r
}

// printTable takes the current commit followed by its ancestors.
func (s store) printTable(out io.Writer, parts []part, commits []string) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	defer w.Flush()
	fmt.Fprintln(w, "PART\tCOMMIT\tMINUTES\tCPU\tRESULT")
	var current, earlier int
	for _, p := range parts {
		commit, r := s.newest(p.name, commits)
		text := string(r.Verdict)
		if r.Detail != "" {
			text += ": " + r.Detail
		}
		if r.Verdict == passed && r.Failures > 0 {
			text += fmt.Sprintf(" (failed runs: %d)", r.Failures)
		}
		fmt.Fprintf(w, "%s\t%.8s\t%.1f\t%.1f\t%s\n", p.name, commit, r.Time.Minutes(), r.CPU.Minutes(), text)
		if r.Verdict == passed && commit == commits[0] {
			current++
		} else if r.Verdict == passed {
			earlier++
		}
	}
	fmt.Fprintf(w, "%d of %d parts passed on %.8s, and %d only on earlier commits. Logs are in %s.\n", current, len(parts), commits[0], earlier, s)
}
