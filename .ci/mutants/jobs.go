package main

// These changes silence a job's failure, or report the symptoms of an outage.
func init() {
	gateway := func(run string) test { return test{pkg: "./gateway", run: run} }
	mutants = append(mutants, []mutant{
		{
			name: "jobs: a failed sweep of a mirror counts as a success",
			file: "gateway/internal/mirror/deletions.go",
			from: "postponed, withheld, true\n\treturn err",
			to:   "postponed, withheld, true; _ = err; return nil",
			test: gateway("TestEveryJobReportsItsFailure/mirror-deletions"),
		},
		{
			name: "jobs: a bucket's outage excuses nothing",
			file: "gateway/jobs.go",
			from: "return n.buckets.Explains(url, err)",
			to:   "return n.buckets.Explains(url, err) && false",
			test: gateway("TestOutageOpensOneProblem"),
		},
		{
			name: "jobs: a restart closes the problem",
			file: "gateway/internal/admin/report/jobs.go",
			from: "s.Undecided() &&",
			to:   "false &&",
			test: gateway("TestJobProblemOutlastsRestart"),
		},
	}...)
}
