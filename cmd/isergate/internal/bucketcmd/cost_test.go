package bucketcmd

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestRecoveryPointFlag(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	want := func(volume string, seconds float64) {
		t.Helper()
		if v := clitest.Decoded[api.Volume](t, s.OK("volume show -o json "+volume)); v.Policy.RecoveryPointSeconds != seconds || v.RecoveryPoint.Seconds != max(seconds, 0.05) {
			t.Errorf("%s: %+v, %+v", volume, v.Policy, v.RecoveryPoint)
		}
	}
	s.OK("volume create db --size 1MiB --recovery-point 60s")
	s.OK("volume show db", "recovery-point=1m", "within the recovery point of 1m0s")
	s.OK("snapshot create db s")
	s.OK("volume clone db@s heir")
	s.OK("volume clone db@s usual --recovery-point 0")
	s.OK("volume set heir --on-unmet error")
	want("heir", 60)
	want("usual", 0)
	for _, bad := range []string{"500ms", "2d", "-1s"} {
		s.Exits(clitest.ExitUsage, "volume set db --recovery-point="+bad, "1s to 24h")
		s.Exits(clitest.ExitUsage, "volume create x --size 1MiB --recovery-point="+bad, "1s to 24h")
	}

	export := filepath.Join(t.TempDir(), "export")
	if err := os.WriteFile(export, []byte(s.OK("config export")), 0o600); err != nil {
		t.Fatal(err)
	}
	s.OK("volume set db --recovery-point 1h")
	s.OK("volume set heir --recovery-point 10s")
	s.OK("config import "+export, "volume set db --recovery-point 1m", "heir keeps its shorter recovery point")
	want("db", 60)
	want("heir", 10)

	s.OK("volume delete heir")
	s.OK("volume restore --volume heir --from " + s.Bucket)
	want("heir", 10)
}

func TestCostHasNoStandbyJobWithoutAStandby(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.OK("volume create db --size 1MiB")
	var jobs []string
	for deadline := time.Now().Add(2 * time.Minute); !slices.Contains(jobs, "site_record"); time.Sleep(50 * time.Millisecond) {
		jobs = nil
		for _, j := range clitest.Decoded[api.Cost](t, s.OK("cost -o json")).Jobs {
			jobs = append(jobs, j.Job)
		}
		if slices.Contains(jobs, "standby") || time.Now().After(deadline) {
			t.Fatalf("jobs %v, want site_record and no standby", jobs)
		}
	}
}

func TestCost(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.OK("cost", "(total)")
	s.OK("volume create idle --size 1MiB")
	s.OK("volume create db --size 8MiB --flush object --target " + clitest.Target)
	lun, err := s.Login().OpenLUN(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	block := make([]byte, 64<<10)
	rand.Read(block)
	node, err := api.NewClient(s.API, api.ClientOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	for range 20 {
		if err := lun.Write(t.Context(), 0, block, true); err != nil {
			t.Fatal(err)
		}
	}
	s.OK("volume verify db")
	site, err := node.Cost(t.Context())
	uploaded := slices.ContainsFunc(site.Jobs, func(x api.JobCost) bool { return x.Job == "upload" && x.Metered.Put >= 20 })
	verified := slices.ContainsFunc(site.Jobs, func(x api.JobCost) bool { return x.Job == "verify" && x.EgressBytes >= 64<<10 && x.Once == x.Total })
	if !uploaded || !verified {
		t.Fatalf("%+v, %v", site, err)
	}
	s.OK("volume gc db --dry-run")
	c := clitest.Decoded[api.Cost](t, s.OK("cost db -o json"))
	if v := c.Volumes[0]; len(c.Volumes) != 1 || v.StoredBytes < 20*64<<10 || v.Storage <= 0 || c.Total != v.Total || c.ReadCache != nil {
		t.Errorf("%+v", c)
	}
	s.OK("cost", "idle", "USD for 30 days", "observed", "directory", "(no volume)", "ONE-TIME", "verify", "too few reads")
	s.Exits(clitest.ExitFailed, "cost typo", "no volume")
	s.Exits(clitest.ExitFailed, "cost db@s", "isergate cost db")
	if out := s.OK("cost db"); strings.Contains(out, "idle") || strings.Contains(out, "unmeasured") {
		t.Error(out)
	}

	s.OK("snapshot create db s --wait")
	s.OK("volume clone db@s heir")
	if v := clitest.Decoded[api.Cost](t, s.OK("cost heir -o json")).Volumes[0]; v.StoredBytes >= 64<<10 {
		t.Errorf("the clone is charged for inherited data: %+v", v)
	}
	s.OK("snapshot delete db@s", "until its clones are flattened or purged: heir")
}

func TestCostMarksUnknownFigures(t *testing.T) {
	var out strings.Builder
	printCost(&out, api.Cost{
		Volumes: []api.VolumeCost{{Name: "v", Unmeasured: true, Unobserved: true}}, Budget: 1, BudgetedTotal: 0.5,
		Jobs: []api.JobCost{{Job: "upload", CostFigures: api.CostFigures{PutRequests: 427040}}},
	})
	if text := out.String(); strings.Contains(text, "427040") || !strings.Contains(text, "compared with 0.50") {
		t.Error(text)
	}
	if strings.Count(out.String(), " (unmeasured)\t0.00\t-\t-\t-\t") != 2 {
		t.Error(out.String())
	}
}

func TestCostShowsCacheSizes(t *testing.T) {
	var out strings.Builder
	printCost(&out, api.Cost{ReadCache: &api.CacheSizing{Text: "Verdict.", Notes: []string{"Note."}, Sizes: []api.CacheSizeCost{
		{Factor: 1, CacheBytes: 4 << 30, MissRatio: 0.25, GetRequests: 700, EgressBytes: 100 << 30, Total: 9}, {Factor: 2},
	}}})
	if want := "present\t4 GiB\t25.0%\t700\t100 GiB\t9.00\n2 times\t-\t0.0%\t0\t0 B\t0.00\n\nVerdict.\nNote.\n"; !strings.HasSuffix(out.String(), want) {
		t.Error(out.String())
	}
}
