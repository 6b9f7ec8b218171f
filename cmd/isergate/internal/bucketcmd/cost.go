package bucketcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// maxAdvice bounds the advice in a table of all volumes.
const maxAdvice = 10

func CostCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "cost [VOLUME]", Short: "Estimate the monthly cost of the object store, and how to lower it", Args: cobra.MaximumNArgs(1),
		Long: `Estimate 30 days of storage, requests and egress, by volume and mirror, and by bucket and job. Storage is what the
buckets hold now. Requests and egress are extrapolated from the last week of all nodes, or from as much of it as they
have observed. One-time work, such as a verification, counts once. Set the prices with "isergate config set cost.KEY=VALUE".

Without VOLUME, also estimate the hosts' cache misses and their price with a larger read cache, and recommend a size.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			if volume, _, isSnapshot := strings.Cut(strings.Join(args, ""), "@"); isSnapshot {
				return api.Errorf(api.CodeNotFound, `there is no volume %q: a volume's cost includes its snapshots, so run "isergate cost %s"`, args[0], volume)
			}
			cost, err := node.Cost(ctx)
			if err == nil && len(args) == 1 {
				var v api.Volume
				v, err = node.Volume(ctx, args[0])
				cost.Volumes = slices.DeleteFunc(cost.Volumes, func(x api.VolumeCost) bool { return x.UUID != v.UUID })
				cost.ReadCache, cost.Stores, cost.Trash = nil, nil, nil // volumes share them
				for _, x := range cost.Volumes {
					cost.CostAmounts, cost.ObservedSeconds, cost.Notes = x.CostAmounts, x.ObservedSeconds, x.Notes
					cost.Mirrors, cost.Jobs, cost.Unassigned, cost.Budget, cost.BudgetedTotal = x.Mirrors, nil, api.CostFigures{}, 0, 0
					for _, m := range x.Mirrors {
						cost.CostAmounts = cost.Plus(m.CostAmounts)
					}
				}
			}
			if err != nil {
				return err
			}
			for _, n := range cost.Unreachable {
				c.Warn("the estimate lacks the recent traffic of node %s: %s", c.NameOf(n.Node), n.Error)
			}
			return c.Print(cost, func(w io.Writer) { printCost(w, cost) })
		}),
	}
}

func money(amount float64) string { return fmt.Sprintf("%.2f", amount) }

// printJobs prints the jobs that have recent traffic. ONE-TIME is the part of TOTAL that is not extrapolated.
// It shows no rates while no volume has any.
func printJobs(w io.Writer, jobs []api.JobCost, unobserved bool) {
	jobs = slices.DeleteFunc(slices.Clone(jobs), func(x api.JobCost) bool { return x.CostFigures == api.CostFigures{} })
	if len(jobs) == 0 {
		return
	}
	fmt.Fprintln(w)
	view.Row(w, "JOB", "PUT+LIST", "GET+HEAD", "DOWNLOADED", "TOTAL", "ONE-TIME", "BUCKET")
	for _, x := range jobs {
		bucket := api.ReadableURLs(x.Bucket)
		if x.Mirror != "" {
			bucket = "(mirror " + x.Mirror + ")"
		}
		switch {
		case x.Job == api.JobStorage, x.Job == api.JobVersions:
			view.Row(w, x.Job, "-", "-", "-", money(x.Total), "-", bucket)
		case unobserved:
			view.Row(w, x.Job, "-", "-", "-", "-", money(x.Once), bucket)
		default:
			view.Row(w, x.Job, fmt.Sprint(x.PutRequests), fmt.Sprint(x.GetRequests), view.Size(x.EgressBytes), money(x.Total), money(x.Once), bucket)
		}
	}
}

// printCacheSizing prints the misses at each size of the read cache, and the verdict.
func printCacheSizing(w io.Writer, s *api.CacheSizing, unobserved bool) {
	if s == nil {
		return
	}
	fmt.Fprintln(w)
	if len(s.Sizes) > 0 {
		view.Row(w, "READ CACHE", "PER NODE", "MISS RATIO", "GET+HEAD", "DOWNLOADED", "TOTAL")
		for _, x := range s.Sizes {
			name, bytes, ratio := "present", "-", fmt.Sprintf("%.1f%%", 100*x.MissRatio)
			if x.Factor != 1 {
				name = fmt.Sprintf("%g times", x.Factor)
			}
			if x.CacheBytes > 0 {
				bytes = view.Size(x.CacheBytes)
			}
			if unobserved {
				view.Row(w, name, bytes, ratio, "-", "-", "-")
			} else {
				view.Row(w, name, bytes, ratio, fmt.Sprint(x.GetRequests), view.Size(x.EgressBytes), money(x.Total))
			}
		}
		fmt.Fprintln(w)
	}
	fmt.Fprintln(w, s.Text)
	for _, note := range s.Notes {
		fmt.Fprintln(w, note)
	}
}

func printCost(w io.Writer, cost api.Cost) {
	line := func(v api.VolumeCost, observed string) {
		stored, requests, egress, total := view.Size(v.StoredBytes), money(v.Requests), money(v.Egress), money(v.Total)
		if v.Unmeasured {
			stored += " (unmeasured)"
		}
		if v.Unobserved {
			requests, egress, total = "-", "-", "-"
		}
		view.Row(w, v.Name, stored, money(v.Storage), requests, egress, total, observed)
	}
	sum := api.VolumeCost{Name: "(total)", CostAmounts: cost.CostAmounts, Unobserved: len(cost.Volumes) > 0}
	view.Row(w, "VOLUME", "STORED", "STORAGE", "REQUESTS", "EGRESS", "TOTAL", "OBSERVED")
	trashUnmeasured := false
	for _, v := range cost.Volumes {
		sum.StoredBytes += v.StoredBytes
		if v.Trashed && cost.Trash != nil {
			sum.Unobserved = sum.Unobserved && v.Unobserved
			trashUnmeasured = trashUnmeasured || v.Unmeasured
			continue
		}
		sum.Unmeasured, sum.Unobserved = sum.Unmeasured || v.Unmeasured, sum.Unobserved && v.Unobserved
		line(v, units.FormatDuration(time.Duration(v.ObservedSeconds)*time.Second))
	}
	if t := cost.Trash; t != nil {
		line(api.VolumeCost{Name: view.TrashRow(t.Entries), CostAmounts: t.CostAmounts, StoredBytes: t.StoredBytes, Unmeasured: trashUnmeasured, Unobserved: sum.Unobserved}, "-")
	}
	for _, m := range cost.Mirrors {
		sum.StoredBytes += m.StoredBytes
		line(api.VolumeCost{Name: "(mirror " + m.Name + ")", CostAmounts: m.CostAmounts, StoredBytes: m.StoredBytes, Unmeasured: sum.Unmeasured, Unobserved: sum.Unobserved}, "-")
	}
	if u := cost.Unassigned; u != (api.CostFigures{}) {
		sum.StoredBytes += u.StoredBytes
		line(api.VolumeCost{Name: "(no volume)", CostAmounts: u.CostAmounts, StoredBytes: u.StoredBytes, Unobserved: sum.Unobserved}, "-")
	}
	line(sum, "-")
	printJobs(w, cost.Jobs, sum.Unobserved)
	p := cost.Prices
	fmt.Fprintf(w, "\nEstimate in %s for 30 days, at %s.\n", p.Currency, view.DescribePrices(p))
	for _, m := range cost.Mirrors {
		if m.Prices != nil {
			fmt.Fprintf(w, "Mirror %s is priced at %s.\n", m.Name, view.DescribePrices(*m.Prices))
		}
	}
	for _, s := range cost.Stores {
		fmt.Fprintf(w, "Bucket %s: %s\n", api.ReadableURLs(s.Bucket), s.Text)
	}
	if cost.Budget > 0 {
		fmt.Fprintf(w, "The monthly budget is %s %s.\n", money(cost.Budget), p.Currency)
		if cost.BudgetedTotal > 0 && money(cost.BudgetedTotal) != money(cost.Total) {
			fmt.Fprintf(w, "It is compared with %s %s, which takes an observation of less than a day for a whole day and omits unmeasured storage.\n", money(cost.BudgetedTotal), p.Currency)
		}
	}
	for _, note := range cost.Notes {
		fmt.Fprintln(w, note)
	}
	printCacheSizing(w, cost.ReadCache, sum.Unobserved)
	shown := 0
	for _, v := range cost.Volumes {
		for _, a := range v.Advice {
			if shown++; shown > maxAdvice {
				fmt.Fprintln(w, "\nFor the advice on other volumes, run: isergate cost VOLUME")
				return
			}
			fmt.Fprintf(w, "\n%s: %s saves up to %s %s. %s\n", v.Name, a.Setting, money(a.Saving), p.Currency, a.Text)
			if a.Command != "" {
				fmt.Fprintf(w, "  %s\n", a.Command)
			}
		}
	}
}
