package main

// These changes let a recovery check prove a volume that cannot be restored.
func init() {
	mutants = append(mutants, []mutant{
		{
			name: "recovery: a check uses the data key in memory",
			file: "cache/trial.go",
			from: "volumelog.NewKeys(v.id, v.e.opt.MasterKeys, v.home.Keys.Encrypted())",
			to:   "v.home.Keys",
			test: test{pkg: "./gateway", run: "TestRecoveryCheckNeedsTheMasterKey"},
		},
	}...)
}
