package main

// These changes let a promotion trust what it has not checked, or leave part of the site behind.
func init() {
	const admin, records = "gateway/internal/admin/", "gateway/internal/standby/records.go"
	mutants = append(mutants, []mutant{
		{
			name: "sites: a promotion drops the protection of a deleted volume",
			file: admin + "switchover/steps.go",
			from: "Protected: x.Protected}",
			to:   "}",
			also: []edit{{admin + "siteconfig/import.go", "\treturn err != nil\n", "\treturn true\n"}},
			test: simulated,
		},
		{
			name: "sites: a switch-over does not check its bucket",
			file: admin + "switchover/steps.go",
			from: "err = report.LogErr(); err == nil {",
			to:   "report = (volumelog.Report{}); true {",
			also: []edit{
				{admin + "switchover/takeover.go", "x.loss, x.err = t.site.Verify(", "_, _ = t.site.Verify("},
				{admin + "switchover/takeover.go", "x.loss = t.reports.Mismatch(id, o.LSN, 0)", ""},
			},
			test: simulated,
		},
		{
			name: "sites: purges go on after an unplanned promotion",
			file: records,
			from: "planned && c.Whole",
			to:   "true",
			test: simulated,
		},
		{
			name: "sites: a promotion does not name unpublished volumes",
			file: admin + "switchover/promote.go",
			from: "range UnknownVolumes(ctx, bucket, site, new(a.opt.Catalog.State())) {",
			to:   "range []string{} {",
			test: simulated,
		},
		{
			name: "sites: a promotion forgets reused LUN numbers",
			file: admin + "switchover/inherit.go",
			from: "s.InheritLUNHistory(h)",
			to:   "_ = h",
			test: simulated,
		},
	}...)
}
