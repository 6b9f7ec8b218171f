package health

import (
	"cmp"
	"fmt"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/jobs"
)

// JobProblem returns the ID of the problem that reports a job's lasting failure. All volumes share one.
func JobProblem(name jobs.Name, of jobs.Subject) string {
	return cmp.Or(jobs.Kinds[name].Problem, string(api.ProblemJobFailing)+":"+jobSubject(string(name), of.Mirror, of.Bucket))
}

func jobSubject(name, mirror, bucket string) string {
	if mirror != "" {
		return name + ":" + mirror
	} else if bucket != "" {
		return name + ":" + bucketSubject(bucket)
	}
	return name
}

// job opens the problem of a job's lasting failure. s is the job's volume, if it has one that is listed.
func (e *evaluation) job(x api.Fault, s *api.VolumeSummary) *finding {
	f, _ := e.problem(api.ProblemJobFailing, jobSubject(x.Job, x.Mirror, x.Bucket))
	kind := jobs.Kinds[jobs.Name(x.Job)] // empty if the job is of a newer release
	f.Bucket, f.Command = x.Bucket, "isergate job list --failing"
	f.Next = "Remove the cause that the details name, such as a bucket policy or a file's permissions. The job is retried."
	if kind.Local {
		f.Next = "Check the space, permissions and disk of the file or directory that the details name. The job is retried."
	}
	if s != nil {
		f.affects(s.Name)
	}
	f.summarize = func(volumes string) string {
		text := "The job " + x.Job
		if kind.Purpose != "" {
			text += ", which " + kind.Purpose + ","
		}
		switch text += " keeps failing"; {
		case x.Mirror != "":
			text += " for mirror " + x.Mirror
		case x.Bucket != "":
			text += " for bucket " + api.ReadableURLs(x.Bucket)
		case len(f.Volumes) > 0:
			text += " for " + volumes
		}
		return fmt.Sprintf("%s on %s.", text, e.names(f.Nodes))
	}
	return f
}
