package exercise

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/doctor"
)

// NotTested is the result of a step that could not run.
const NotTested doctor.Result = "not tested"

// The values of Report.Result.
const (
	Passed      = "passed" // no check failed, and the data was written, restored and compared
	Failed      = "failed"
	Interrupted = "interrupted"
)

// Every report has at least one check whose name begins with each of these.
const (
	stepBucketFencing = "bucket fencing"
	stepIO            = "I/O"
	stepMove          = "move"
	stepHostFencing   = "host fencing"
	stepRestore       = "restore"
)

const (
	seeStatus  = `see "isergate status" and the gateway's log`
	endedEarly = "the exercise ended early"
)

// Report is the outcome of Run. MB are 10^6 bytes.
type Report struct {
	Result       string           `json:"result"`
	Version      string           `json:"version,omitempty"` // of the gateway
	Started      time.Time        `json:"started"`
	Seconds      float64          `json:"seconds"`
	Volume       string           `json:"volume,omitempty"`
	WrittenBytes int64            `json:"written_bytes"`
	MaxBytes     int64            `json:"max_bytes"`
	Checks       []doctor.Finding `json:"checks"`
	Rates        []Rate           `json:"rates"`
	RestoreMBps  float64          `json:"restore_mb_per_s,omitempty"`
	Limit        *Limit           `json:"limit,omitempty"`
	Remains      []string         `json:"remains"` // what the cleanup cannot remove

	VerifiedBytes int64     `json:"verified_bytes"` // of written data that was read back and compared
	Adapters      []Adapter `json:"adapters"`
	ISER          ISER      `json:"iser"`
}

// Rate is what was measured over one transport of one portal.
type Rate struct {
	Node        string  `json:"node"`
	Portal      string  `json:"portal"`
	Transport   string  `json:"transport"`
	Forwarded   bool    `json:"forwarded"`    // another node owned the volume
	SampleBytes int64   `json:"sample_bytes"` // behind WriteMBps and UploadMBps
	WriteMBps   float64 `json:"write_mb_per_s"`
	UploadMBps  float64 `json:"upload_mb_per_s"` // from the first write until the last is in the bucket
	ReadMBps    float64 `json:"read_mb_per_s"`
	ReadIOPS    float64 `json:"read_iops"`    // random, 4 KiB
	SyncSeconds float64 `json:"sync_seconds"` // the median of single 4 KiB writes with FUA

	VerifiedBytes int64 `json:"verified_bytes"`
	// The CPU seconds per GB of the reads behind ReadMBps: of the portal's gateway, if it reports
	// them, and of this program.
	NodeCPU   float64 `json:"node_cpu_seconds_per_gb,omitempty"`
	ClientCPU float64 `json:"client_cpu_seconds_per_gb"`

	uploadCap float64 // the node's destage.rate in MB/s, or 0
}

// Limit names the part that bounds sustained writes on the slowest path.
type Limit struct {
	Part   string `json:"part"` // bucket, destage.rate, journal or network
	Detail string `json:"detail"`
}

// limitOf compares three rates, each of which involves one more part: cached reads need the network,
// writes also the journals, and uploads also the bucket.
func limitOf(rates []Rate) *Limit {
	if len(rates) == 0 {
		return nil
	}
	const clearly, goodSample = 0.7, 32 << 20
	r := slices.MinFunc(rates, func(a, b Rate) int { return cmp.Compare(a.UploadMBps, b.UploadMBps) })
	l := Limit{"network", fmt.Sprintf("even cached reads reach only %.1f MB/s, which the link or a CPU at either end limits", r.ReadMBps)}
	switch {
	case r.uploadCap > 0 && r.UploadMBps > clearly*r.uploadCap:
		l = Limit{"destage.rate", fmt.Sprintf("the configuration limits uploads to %.1f MB/s", r.uploadCap)}
	case r.UploadMBps < clearly*r.WriteMBps:
		l = Limit{"bucket", fmt.Sprintf("writes are acknowledged at %.1f MB/s, but reach the bucket at %.1f MB/s", r.WriteMBps, r.UploadMBps)}
	case r.WriteMBps < clearly*r.ReadMBps:
		l = Limit{"journal", fmt.Sprintf("the path carries %.1f MB/s, but the journal and any replicas take %.1f MB/s", r.ReadMBps, r.WriteMBps)}
	}
	if l.Detail = fmt.Sprintf("at %s over %s, %s", r.Portal, r.Transport, l.Detail); r.SampleBytes < goodSample {
		l.Detail += "; the sample is too small to rely on"
	}
	return &l
}

func (r *run) record(check string, result doctor.Result, detail, remedy string) {
	r.report.Checks = append(r.report.Checks, doctor.Finding{Check: check, Result: result, Detail: detail, Remedy: remedy})
}

// Count returns the number of checks with a result.
func (r Report) Count(result doctor.Result) (n int) {
	for _, f := range r.Checks {
		if f.Result == result {
			n++
		}
	}
	return n
}

func (r *run) redact(text string) string {
	for _, secret := range r.Secrets {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, "[redacted]")
		}
	}
	return text
}

// finish completes the report.
func (r *run) finish(ctx context.Context) {
	out := &r.report
	for _, name := range []string{stepBucketFencing, stepIO, stepMove, stepHostFencing, stepRestore} {
		if !slices.ContainsFunc(out.Checks, func(f doctor.Finding) bool { return f.Check == name || strings.HasPrefix(f.Check, name+" ") }) {
			r.record(name, NotTested, endedEarly, "")
		}
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		r.record("duration", doctor.Failed, fmt.Sprintf("the exercise did not finish within %v", r.Duration+overtime), "lower --max-written")
	}
	for i := range out.Checks {
		f := &out.Checks[i]
		if f.Result == doctor.Skipped {
			f.Result = NotTested
		}
		f.Detail = r.redact(api.ReadableURLs(f.Detail))
	}
	for i, what := range out.Remains {
		out.Remains[i] = r.redact(what)
	}
	out.ISER = r.judgeISER()
	out.ISER.Detail = r.redact(out.ISER.Detail)
	if r.disk != nil {
		out.WrittenBytes, out.VerifiedBytes = r.disk.written(), r.disk.verified.Load()
	}
	out.Seconds, out.Started, out.Limit = time.Since(out.Started).Seconds(), out.Started.UTC(), limitOf(out.Rates)
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		out.Result = Interrupted
	case out.Count(doctor.Failed) > 0 || out.RestoreMBps == 0:
		out.Result = Failed
	default:
		out.Result = Passed
	}
}
