package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/isergate/isergate/iser/initiator/bench"
)

func hasEngine(fio, engine string) bool {
	engines, _ := exec.Command(fio, "--enghelp").Output() // a missing program has none
	return bytes.Contains(engines, []byte(engine))
}

func (j job) fioArgs() []string {
	args := []string{"--output-format=json+", "--thread", "--group_reporting", "--refill_buffers", "--rwmixread=70",
		"--rw=" + string(j.pattern), fmt.Sprint("--bs=", j.block), fmt.Sprint("--iodepth=", j.depth), fmt.Sprint("--size=", j.size),
		fmt.Sprint("--offset=", j.offset), fmt.Sprint("--randseed=", j.seed)}
	switch runtime := fmt.Sprintf("--runtime=%dms", j.duration.Milliseconds()+1); {
	case j.duration == 0:
		args = append(args, fmt.Sprint("--io_size=", cmp.Or(j.amount, j.size)), "--norandommap")
	case j.mode == firstRead:
		args = append(args, runtime)
	default:
		args = append(args, runtime, "--time_based", "--norandommap")
	}
	if j.recorder != nil {
		args = append(args, fmt.Sprintf("--status-interval=%dms", j.recorder.interval.Milliseconds()))
	}
	if j.commits() {
		args = append(args, "--fsync=1")
	} else if j.mode == skewed {
		args = append(args, "--random_distribution=zoned:90/5:10/95")
	}
	for _, p := range j.paths {
		if j.cephConf != "" {
			args = append(args, "--name=job", "--ioengine=rbd", "--clientname=admin", "--pool=rbd", "--rbdname="+volumeName(p.lun))
			continue
		}
		// fio warns that this engine is synchronous, but it does queue iodepth commands.
		url := fmt.Sprintf("iscsi://%s/%s/%d", p.portal, targetName, p.lun)
		args = append(args, "--name=job", "--ioengine=libiscsi", "--filename="+strings.ReplaceAll(url, ":", `\:`), fmt.Sprint("--initiator=", initiatorName, p.lun))
	}
	return args
}

// runFio runs the job with fio. The latency of a commit is that of its write, without the flush.
func (j job) runFio(ctx context.Context) (*bench.Result, error) {
	patience := stopPatience // both engines wait indefinitely for a server that has died
	if j.duration == 0 {
		patience = waitPatience
	}
	ctx, cancel := context.WithTimeout(ctx, j.duration+patience)
	defer cancel()
	var warnings bytes.Buffer
	out := &fioOutput{recorder: j.recorder}
	cmd := exec.CommandContext(ctx, j.fio, j.fioArgs()...)
	cmd.Env, cmd.Stdout, cmd.Stderr = cephEnv(j.cephConf), out, &warnings
	err := cmd.Run()
	if recorded(ctx) {
		err = nil // it was killed
	} else if err != nil {
		err = cmp.Or(ctx.Err(), err)
	}
	if err == nil && out.result == nil {
		err = errors.New("no report")
	}
	if err = errors.Join(out.err, err); err != nil {
		return nil, fmt.Errorf("fio: %w: %.500s%.500s", err, &warnings, out.text)
	}
	r := out.result
	r.CPU, r.Histogram = cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime(), new(bench.Histogram)
	recordAll(r.Histogram, out.latencies)
	return r, nil
}

// fioOutput reads fio's reports as they arrive. Each counts from the start of the job.
type fioOutput struct {
	recorder *recorder // gets what each report adds; may be nil
	text     []byte    // after the last whole report
	err      error

	// Of the last report.
	result    *bench.Result
	latencies map[time.Duration]uint64
}

// Write implements io.Writer.
func (o *fioOutput) Write(p []byte) (int, error) {
	const end = "\n}\n" // inner braces are indented
	o.text = append(o.text, p...)
	for o.err == nil {
		i := bytes.Index(o.text, []byte(end))
		if i < 0 {
			return len(p), nil
		}
		o.err = o.report(o.text[:i+len(end)])
		o.text = o.text[i+len(end):]
	}
	return 0, o.err
}

func (o *fioOutput) report(text []byte) error {
	result, latencies, err := parseFio(text)
	if err != nil {
		return err
	}
	if o.recorder != nil {
		added := map[time.Duration]uint64{}
		for latency, count := range latencies {
			added[latency] = count - min(count, o.latencies[latency])
		}
		o.recorder.addWindow(added)
	}
	o.result, o.latencies = result, latencies
	return nil
}

// fioDirection is fio's report of either reads or writes.
type fioDirection struct {
	Operations   uint64                                  `json:"total_ios"`
	Milliseconds uint32                                  `json:"runtime"`
	Latency      struct{ Bins map[time.Duration]uint64 } `json:"clat_ns"`
}

// parseFio reads the report of one group of jobs, which may follow warnings. It also returns the
// number of operations with each latency.
func parseFio(out []byte) (*bench.Result, map[time.Duration]uint64, error) {
	var report struct {
		Jobs []struct {
			Error       int
			Read, Write fioDirection
		}
	}
	err := json.NewDecoder(bytes.NewReader(out[max(0, bytes.IndexByte(out, '{')):])).Decode(&report)
	if err != nil || len(report.Jobs) != 1 || report.Jobs[0].Error != 0 {
		return nil, nil, fmt.Errorf("fio reported no successful job: %.500s", out)
	}
	r, latencies := &bench.Result{Elapsed: time.Millisecond}, map[time.Duration]uint64{}
	for _, d := range []fioDirection{report.Jobs[0].Read, report.Jobs[0].Write} {
		r.Operations += d.Operations
		r.Elapsed = max(r.Elapsed, time.Duration(d.Milliseconds)*time.Millisecond)
		for latency, count := range d.Latency.Bins {
			latencies[latency] += count
		}
	}
	return r, latencies, nil
}
