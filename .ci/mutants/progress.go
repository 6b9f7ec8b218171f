package main

// These changes lose no data, so only the simulation's phase of progress can find them.
func init() {
	const reserve = "func (m medium) Reserve(ctx context.Context, e scsi.Extent) (scsi.Landing, error) {"
	mutants = append(mutants, []mutant{
		{
			name: "sites: every host write fails",
			file: "gateway/internal/volume/medium.go",
			from: reserve,
			to:   reserve + "if true { return nil, scsi.ErrWrite }",
			test: simulatedByDefault,
		},
		{
			name: "sites: uploads are never retried",
			file: "cache/internal/destage/retry.go",
			from: "\t\td.failed(err)\n\t}\n}",
			to:   "d.failed(err); if f != nil { <-ctx.Done(); return ctx.Err() } }}",
			test: simulatedByDefault,
		},
		{
			name: "sites: a mirror's copies are never retried",
			file: "gateway/internal/mirror/stream.go",
			from: "max(retry.Next(), s.refusalPause(err))",
			to:   "1000*time.Hour",
			test: simulatedByDefault,
		},
	}...)
}
