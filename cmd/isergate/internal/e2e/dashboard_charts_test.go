package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/s3test"
)

// TestDashboardCharts stalls the bucket under a volume and kills its owner, for web/test/charts.test.ts.
func TestDashboardCharts(t *testing.T) {
	testtier.Long.Only(t) // charts advance once a minute
	needBrowser(t)
	store := s3test.New(t, s3test.Versitygw)
	if err := store.CreateBucket(t.Context(), "isergate"); err != nil {
		t.Fatal(err)
	}
	names := map[*gatewayProcess]string{}
	c := startNodes(t, store.URL("isergate", "site"), 3, nil, func(g *gatewayProcess) {
		names[g] = fmt.Sprint("gw", len(names)+1)
		g.env, g.args = store.Env(), append(g.args, "--dashboard", "127.0.0.1:0", "--name", names[g])
	})
	const target = "iqn.2026-11.com.example:db"
	if os.Getenv("ISERGATE_SCREENSHOTS") != "" {
		createFleet(c.all[0], 199)
	}
	c.all[0].run("volume", "create", "db", "--size", "8GiB", "--ack", "object", "--flush", "object", "--target", target)
	c.inSync("db", 3)
	owner := c.owner("db")
	watched := c.all[(slices.Index(c.all, owner)+1)%3]
	lightLoad(t, watched.options(overTCP, "iqn.2026-11.com.example:host1", target), watched.portal)
	get := func(path string, into any) bool {
		_, reply := watched.callAPI("GET", path, "")
		return json.Unmarshal([]byte(reply), into) == nil
	}
	c.until("the load runs", func() bool {
		var v api.Volume
		return get("/v1/volumes/db", &v) && v.Cache.HitBytes > 0
	})
	if err := store.Suspend(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(12 * time.Second)
	if err := store.Resume(); err != nil {
		t.Fatal(err)
	}
	c.until("another node has the slow minute", func() bool {
		var charts api.Charts
		return get("/v1/charts?volume=db", &charts) && slices.ContainsFunc(charts.SlowPeriods, func(p api.SlowPeriod) bool { return p.PeakLatencySeconds > 5 })
	})
	owner.kill()
	c.inSync("db", 2)

	startScript(t, "charts.test.ts").serve(func(verb, _ string) string {
		switch verb {
		case "former-owner":
			return names[owner]
		case "restart":
			owner.start()
			watched.kill()
			watched.start()
			c.inSync("db", 3)
			return ""
		}
		return watched.run("dashboard")
	})
}
