package doctor

import (
	"context"
	"fmt"
	"strings"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
)

// Problems returns what is wrong now with a running gateway, its volumes and its cluster, given
// its status. Past events do not count. It uses only the API.
func Problems(ctx context.Context, node *api.Client, s api.Status) []Finding {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	var volumes []api.Volume
	cluster, err := node.Cluster(ctx)
	if err == nil && s.State == api.Serving && s.Cluster == "" {
		volumes, err = node.Volumes(ctx)
	}
	found := problems(s, cluster, volumes)
	if err == nil && len(volumes) > 0 {
		var schedules []api.Schedule
		if schedules, err = node.Schedules(ctx); api.CodeOf(err) == api.CodeNotFound {
			err = nil // an older release
		}
		for _, x := range schedules {
			if x.Error != "" {
				found = append(found, Finding{"snapshots", Failed, "schedule " + x.Name + " is failing: " + x.Error, "correct the cause, or delete the schedule"})
			}
		}
	}
	if err != nil {
		found = append(found, Finding{"gateway", Failed, err.Error(), "read the gateway's log"})
	}
	return found
}

func problems(s api.Status, cluster api.Cluster, volumes []api.Volume) (found []Finding) {
	add := func(check, remedy, format string, args ...any) {
		found = append(found, Finding{check, Failed, fmt.Sprintf(format, args...), remedy})
	}
	if s.State != api.Serving {
		add("gateway", "read the gateway's log", "the gateway is %s", s.State)
	}
	if s.Bucket.Error != "" {
		add("gateway", "check the object store, the network and the credentials", "bucket unreachable: %s", s.Bucket.Error)
	}
	if s.Bucket.FullSince != nil || len(s.BucketFull) > 0 {
		add("gateway", api.FreeSpaceAdvice, "bucket full: the store is out of space or quota, and refuses uploads")
	}
	if len(s.KeyMissing) > 0 {
		add("encryption", `see "isergate key status"`, "this node lacks the key of %s", strings.Join(s.KeyMissing, ", "))
	}
	if cluster.Error != "" {
		add("cluster", `see "isergate cluster list"`, "this node is %s: %s", cluster.Health, cluster.Error)
	}
	for _, n := range cluster.Nodes {
		if !n.Alive && n.State != "gone" {
			add("cluster", `start it, or see "isergate cluster remove --help"`, "node %.8s at %s is down", n.ID, n.Address)
		}
	}
	for _, v := range volumes {
		if wrong := volumeProblems(v); len(wrong) > 0 {
			add("volume", fmt.Sprintf(`see "isergate volume show %s"`, v.Name), "volume %s: %s", v.Name, strings.Join(wrong, ", "))
		}
	}
	return found
}

func volumeProblems(v api.Volume) (wrong []string) {
	switch {
	case v.State == "deleting", v.State == "importing":
	case v.State != string(cache.StateAvailable):
		wrong = append(wrong, "state "+v.State)
	case !v.ContractMet:
		wrong = append(wrong, "contract not met")
	}
	if v.BucketDownSince != nil {
		wrong = append(wrong, "bucket unreachable")
	} else if v.BucketFullSince != nil {
		wrong = append(wrong, "bucket full")
	} else if v.DestageFailing != nil {
		wrong = append(wrong, "destage failing")
	}
	if v.BucketDamage != "" {
		wrong = append(wrong, "bucket copy damaged")
	}
	if v.Snapshots.Damaged > 0 {
		wrong = append(wrong, "snapshot damaged")
	}
	if v.Cache.PinError != "" {
		wrong = append(wrong, "pin failed")
	}
	if v.WritersSlowed {
		wrong = append(wrong, "writes throttled")
	}
	for _, r := range v.Replicas {
		if !r.InSync {
			wrong = append(wrong, fmt.Sprintf("replica on %.8s out of sync", r.Node))
		}
	}
	return wrong
}
