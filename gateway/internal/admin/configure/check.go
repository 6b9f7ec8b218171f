package configure

import (
	"context"
	"fmt"
	"os"
	"reflect"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/gateway/internal/host"
	"github.com/isergate/isergate/gateway/internal/sitesettings"
)

// trialTimeout bounds a node's trial of its buckets.
const trialTimeout = 20 * time.Second

// CheckSettings implements api.SettingsService. It reports only what the request makes worse, so
// that an old fault never stands in the way of another change.
func (a *Service) CheckSettings(ctx context.Context, r api.ChangeSettings) (out api.SettingsCheck, _ error) {
	_, site, err := a.edit(ctx, r)
	if err != nil {
		return out, err
	}
	now := a.View()
	then := now.With(now.File, site)
	was, next := &now.Next, &then.Next
	out.Values = then.Describe(!api.CallerOf(ctx).Token)
	if out.Refusals = added(was.Rejected, next.Rejected); out.Refusals != nil {
		return out, nil
	}
	out.Refusals = checkMachine(&now.Current, &was.Config, &next.Config)
	out.Doubts = added(doubts(was), doubts(next))
	if next.Config.MemoryWarning() == "" { // that is a doubt
		out.Warnings = added([]string{was.Config.MemoryAdvice()}, []string{next.Config.MemoryAdvice()})
	}
	for _, key := range sitesettings.Named(r) {
		if why := sitesettings.Exemption(&now.File, key); why != "" && !slices.Contains(r.Unset, key) {
			out.Warnings = append(out.Warnings, fmt.Sprintf("the node keeps its own %s, because %s", key, why))
		}
	}
	if _, changed := r.Set["cost.mirrors"]; changed {
		out.Warnings = append(out.Warnings, unknownMirrors(next.Config.Cost, a.Catalog.State())...)
	}
	_, newToken := r.Set[config.WebhookToken]
	if hook := next.Config.Webhook; hook.URL != "" && hook.URL != was.Config.Webhook.URL && !newToken {
		if token, _ := hook.Token(); token != "" {
			out.Warnings = append(out.Warnings, "the new webhook.url gets the previous bearer token: replace it with webhook.token=@FILE")
		}
	}
	newKey, old, bucket := !reflect.DeepEqual(was.S3Key, next.S3Key), was.Config.Bucket, next.Config.Bucket
	if newKey || old.Upload() != bucket.Upload() || old.SingleWriter != bucket.SingleWriter {
		ctx, cancel := context.WithTimeout(ctx, trialTimeout)
		defer cancel()
		failed, untried := a.Buckets.Try(ctx, bucket, next.S3Key, newKey)
		for i := 0; newKey && next.S3Key == nil && i < len(failed); i++ {
			failed[i] = "with the node's own S3 credentials, " + failed[i]
		}
		out.Refusals, out.Doubts = append(out.Refusals, failed...), append(out.Doubts, untried...)
	}
	return out, nil
}

func added(was, next []string) (texts []string) {
	for _, text := range next {
		if text != "" && !slices.Contains(was, text) {
			texts = append(texts, text)
		}
	}
	return texts
}

// checkMachine refuses growth for which this machine has no room.
func checkMachine(running, was, next *config.Config) (refusals []string) {
	if err := host.CheckFiles(next, host.FileLimit()); err != nil && host.NeededFiles(next) > host.NeededFiles(was) {
		refusals = append(refusals, err.Error())
	}
	if limit := host.MemoryLimit(os.Getpid()); next.Memory > max(limit, running.Memory, was.Memory) {
		refusals = append(refusals, fmt.Sprintf("memory: the gateway would need %s, but may use only %s", next.Memory.Human(), limit.Human()))
	}
	if next.Cache.Journal > max(running.Cache.Journal, was.Cache.Journal) || next.Cache.ReadCache > max(running.Cache.ReadCache, was.Cache.ReadCache) {
		for _, f := range doctor.CheckSpace(next) {
			if f.Result != doctor.OK {
				refusals = append(refusals, "not enough disk space in "+f.Detail+": "+f.Remedy)
			}
		}
	}
	return refusals
}
