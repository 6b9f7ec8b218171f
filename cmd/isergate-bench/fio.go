package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/isergate/isergate/iser/initiator/bench"
)

// fioShare is how many times shorter fio runs than isergate's initiator. It only confirms ratios.
const fioShare = 10

func hasLibiscsi(fio string) bool {
	engines, _ := exec.Command(fio, "--enghelp").Output() // a missing program has none
	return bytes.Contains(engines, []byte("libiscsi"))
}

// runFio runs the job with fio's libiscsi engine. The result has no latencies.
func (j job) runFio(ctx context.Context, fio string) (*bench.Result, error) {
	url := fmt.Sprintf("iscsi://%s/%s/%d", j.portal, targetName, j.lun)
	args := []string{"--output-format=json", "--name=job", "--thread", "--ioengine=libiscsi", "--refill_buffers", "--rwmixread=70",
		"--filename=" + strings.ReplaceAll(url, ":", `\:`), fmt.Sprint("--initiator=", initiatorName, j.lun),
		"--rw=" + string(j.pattern), fmt.Sprint("--bs=", j.block), fmt.Sprint("--iodepth=", j.depth), fmt.Sprint("--size=", j.size),
		fmt.Sprint("--offset=", j.offset), fmt.Sprint("--randseed=", j.seed), fmt.Sprintf("--runtime=%dms", j.duration.Milliseconds()+1)}
	if j.mode != firstRead {
		args = append(args, "--time_based", "--norandommap")
	}
	if j.commits() {
		args = append(args, "--fsync=1")
	} else if j.mode == skewed {
		args = append(args, "--random_distribution=zoned:90/5:10/95")
	}
	out, err := exec.CommandContext(ctx, fio, args...).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("fio: %w: %.500s", err, out)
	}
	return parseFio(out)
}

// parseFio reads the report of one job, which may follow warnings.
func parseFio(out []byte) (*bench.Result, error) {
	var report struct {
		Jobs []struct {
			Error       int
			Read, Write struct {
				Operations   uint64 `json:"total_ios"`
				Milliseconds uint32 `json:"runtime"`
			}
		}
	}
	err := json.NewDecoder(bytes.NewReader(out[max(0, bytes.IndexByte(out, '{')):])).Decode(&report)
	if err != nil || len(report.Jobs) != 1 || report.Jobs[0].Error != 0 {
		return nil, fmt.Errorf("fio reported no successful job: %.500s", out)
	}
	r, w := report.Jobs[0].Read, report.Jobs[0].Write
	elapsed := time.Duration(max(r.Milliseconds, w.Milliseconds, 1)) * time.Millisecond
	return &bench.Result{Operations: r.Operations + w.Operations, Elapsed: elapsed, Histogram: new(bench.Histogram)}, nil
}
