package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
)

// notJoined is the fault of a node that belongs in a cluster, and is not a member.
const notJoined = "node_not_joined"

// impairments has the text of node_impaired for each type of fault. %s stands for the nodes.
var impairments = map[string]advice{
	"audit_log_failing": {
		"The audit log cannot be written on %s, so new entries wait in memory and may be lost.",
		"Check the space, permissions and disk of the data directory before you restart the node. The process log has the entries too.", "problem list --details",
	},
	"cache_exceeds_disk": {
		"The disk was too small for the configured cache when the gateway started on %s, so it may fill up.",
		"Free some space, or lower cache.journal or cache.read_cache. Then restart the node, or dismiss this notice.", "problem list --details",
	},
	"charts_failing": {
		"The charts cannot be stored on %s, so they will have a gap.", "Check the space and permissions of the directory charts in the data directory.", "problem list --details",
	},
	"config_reload_failed": {
		"The last reload failed on %s, and a restart may fail too.", "Correct the configuration or the files that it names, and reload.", "config check --help",
	},
	"credentials_reload_failed": {
		"The last reload found no working S3 credentials on %s, so the previous ones are in use.", "Correct the credentials, and reload.", "doctor",
	},
	"directory_in_memory": {
		"The journal or the data directory is on tmpfs on %s, so a reboot loses writes that are not uploaded.",
		"Move it to a disk, or dismiss this notice if the loss is acceptable.", "problem list --details",
	},
	"disk_not_mounted": {
		"A disk is not mounted on %s, so the gateway uses the directory below its mount point.",
		"Find out which holds the current data. Then stop the gateway and mount the disk, or remove it from /etc/fstab.", "problem list --details",
	},
	"event_file_failing": {
		"Events cannot be saved on %s, so a restart would lose the latest ones.", "Check the space, permissions and disk of the data directory.", "problem list --details",
	},
	"files_used_up": {
		"File descriptors have run out on %s, so logins are refused and uploads may wait.", "Connect fewer initiators, or raise LimitNOFILE and restart.", "session list",
	},
	"log_failing": {
		"The process log is blocked on %s, so its lines are delayed or dropped. Hosts are still served.",
		"Repair what reads the gateway's standard error, such as journald or the container runtime.", "problem list --details",
	},
	"master_key_unavailable": {
		"The key command is failing on %s, so encrypted volumes cannot be served there.", "Repair the key service. The command is retried.", "key status",
	},
	"memory_limit_low": {
		"Less memory is available than is configured on %s, so the kernel may kill the gateway.", "Raise the limit, or lower the setting memory and restart.", "problem list --details",
	},
	"memory_setting_low": {
		"The setting memory is too small for the read cache on %s, so the gateway may be slow or use more.", "Raise the setting memory or lower cache.read_cache, and restart.", "problem list --details",
	},
	notJoined: {
		"The gateway on %s is not a member of its cluster, and serves nothing.",
		`If its disk is new, stop the service, and run "isergate init --join - --replace NODE" with a new token. ` +
			`If the whole site is lost, run "isergate recovery rebuild". Otherwise the details say why it has not joined.`,
		"problem list --details",
	},
	"site_record_failing": {
		"The site's record cannot be stored by %s, so a rebuild would not bring back its present configuration.",
		"If the site has started from a backup, rebuild it or recover its volumes. Otherwise let the gateway write and delete below site/ in the bucket and its mirrors. It retries.", "problem list --details",
	},
	"site_settings_rejected": {
		"Some of the site's settings conflict with the configuration file on %s, and are not in force there.",
		"Correct the file and reload, or change the site's setting.", "problem list --details",
	},
	"portal_address_missing": {
		"A portal's address is missing on %s, so hosts cannot use that path.", "Bring up the interface, or correct the portal and restart.", "problem list --details",
	},
	"rdma_unavailable": {
		"A portal cannot use its RDMA adapter on %s.", "Check the adapter, its cable, its switch port and its address.", "doctor",
	},
	"read_cache_media_failed": {
		"The read cache's disk has failed on %s, so most reads need the bucket.",
		"Correct the permissions of the file that the details name, or repair or replace the disk. Then restart the node.", "doctor",
	},
	"upgrade_not_applied": {
		"The new format level could not be applied on %s.", "Check the data directory, and restart the node.", "upgrade status",
	},
}

// faults opens a problem for each lasting fault of a node. It must follow the volumes' problems,
// some of which it shares.
func (e *evaluation) faults(node string, faults []api.Fault, volumes map[string]*api.VolumeSummary) {
	for _, x := range faults {
		if x.Type == journalDamaged {
			e.damagedJournal(node, x, volumes[x.Volume])
		} else if f := e.fault(x, volumes[x.Volume]); f != nil {
			f.on(node).Detail = cmp.Or(f.Detail, x.Text)
			if !x.Since.IsZero() {
				f.began(&x.Since)
			}
		}
	}
}

// fault returns nil for the symptom of another problem, and for a type of a newer release.
func (e *evaluation) fault(x api.Fault, s *api.VolumeSummary) *finding {
	ofNodes := func(code api.ProblemCode, subject string, a advice) *finding {
		f, _ := e.problem(code, subject)
		f.summarize = func(string) string { return fmt.Sprintf(a.summary, e.names(f.Nodes)) }
		f.Next, f.Command, f.takesVolume = a.next, "isergate "+a.command, false
		return f
	}
	switch x.Type {
	case "disk_low":
		return ofNodes(api.ProblemJournalFilling, "", advice{
			"The disk of the data directory is nearly full on %s, so writes will block.", "Free disk space there. Do not delete the gateway's own files.", "problem list --details",
		})
	case "bucket_retention":
		return e.unsafe(x, "rule", "Bucket %s has a rule that deletes or archives live data.", "Remove the lifecycle or tiering rule at once. Then verify the volumes.")
	case conditionsLost:
		return e.withoutConditions(x)
	case "objects_archived":
		return e.unsafe(x, "archived", "Objects in bucket %s are archived, so reads of them fail.", "Restore the objects, and copy them to a class that can be read directly.")
	case "collection_failing":
		if s == nil {
			return nil
		}
		return e.add(api.ProblemCollectionFailing, "", s.Name, x.Text, advice{
			"Garbage collection of %s is failing, so the bucket only grows.", "Remove the cause, such as a policy that denies deletions. Collection is retried.", "volume gc --wait NAME",
		})
	case string(api.ProblemJobFailing):
		return e.job(x, s)
	case "mirror_archived":
		if s == nil {
			return nil
		}
		return e.add(api.ProblemMirrorBehind, x.Mirror, s.Name, x.Text, advice{
			"Mirror " + x.Mirror + " has archived objects of %s, so a restore from it may fail.", "Restore the objects, and verify the mirror.", "mirror wait " + x.Mirror + " --verify",
		})
	case "snapshot_not_opened":
		if slices.ContainsFunc(e.Overview.Buckets, func(b api.BucketUse) bool { return b.Since != nil }) {
			return nil
		}
		f := ofNodes(api.ProblemVolumeNotServed, "snapshot", advice{
			"A mapped snapshot cannot be opened on %s.", "Restore access to its bucket and key, or unmap its LUN.", "problem list --details",
		})
		f.Severity = api.SeverityWarning
		return f
	case "clock_wrong":
		f := ofNodes(api.ProblemNodeImpaired, x.Type, advice{
			"The clock on %s differs from that of the other nodes or the bucket, so dates may be wrong and deletions may wait.",
			"Run a time service there, such as chrony. If that clock is right, correct the one that the details name.", "problem list --details",
		})
		f.Title = "Clock wrong"
		return f
	case "initiator_duplicated":
		f := ofNodes(api.ProblemNodeImpaired, x.Type, advice{
			"Two hosts keep ending each other's sessions on %s, and may be writing to the same disks.",
			"Stop one of the hosts, and give it an initiator name of its own.", "problem list --details",
		})
		f.Title = "Hosts share an initiator name"
		return f
	case "reservation_on_one_path":
		f := ofNodes(api.ProblemNodeImpaired, x.Type, advice{
			"A host on %s has registered a reservation key on only one path, so a redirect to another node locks it out.",
			"Log the host in to every node, use multipath, and register every path.", "problem list --details",
		})
		f.Title = "Reservation without multipath"
		return f
	case "locks_ending":
		f := e.locks(x, "Objects in bucket %s are not kept locked.", "Remove the cause. Until then, a key that may delete versions can destroy unlocked data.")
		f.Title = "Locks cannot be kept"
		return f
	case "locks_not_extended":
		f := e.locks(x, "The locks of old objects in bucket %s end soon, or have ended.", "Set bucket.extend_locks, or dismiss this notice if the locks need not last.")
		f.Title, f.Severity, f.Action = "Locks are not extended", api.SeverityNotice, api.ActionDismiss
		return f
	case "journal_disk_full":
		f := ofNodes(api.ProblemNodeImpaired, x.Type, advice{
			"The journal's disk is full on %s, so writes wait there.",
			"Free disk space, or raise the quota. Do not delete the gateway's own files. Writes then resume without a restart.", "problem list --details",
		})
		f.Title, f.Severity = "Journal disk full", api.SeverityCritical
		return f
	case "journal_file_deleted":
		f := ofNodes(api.ProblemNodeImpaired, x.Type, advice{
			"A journal file was deleted on %s, so new writes are refused, and a restart would lose those that are not uploaded.",
			"Drain the node first. Then stop it, move its journal directory aside, and start it.", "drain",
		})
		f.Severity = api.SeverityCritical
		return f
	case "master_key_unavailable":
		if e.found[string(api.ProblemKeyMissing)] != nil {
			return nil
		}
	}
	if a, ok := impairments[x.Type]; ok {
		f := ofNodes(api.ProblemNodeImpaired, x.Type, a)
		if strings.HasSuffix(x.Type, "_reload_failed") { // the previous settings still work
			f.Severity = api.SeverityNotice
		} else if strings.HasPrefix(x.Type, "memory_") || x.Type == "cache_exceeds_disk" { // a light load may never need it
			f.Severity, f.Action = api.SeverityNotice, api.ActionDismiss
		} else if x.Type == "directory_in_memory" { // like a local bucket, it suits a trial
			f.Severity, f.Action = api.SeverityNotice, api.ActionDismiss
		}
		return f
	}
	return nil
}

// LockProblems returns the IDs that the problems of a bucket's locks may have.
func LockProblems(url string) []string {
	prefix, subject := string(api.ProblemNodeImpaired)+":", "-"+bucketSubject(url)
	return []string{prefix + "locks_ending" + subject, prefix + "locks_not_extended" + subject}
}

func (e *evaluation) locks(x api.Fault, summary, next string) *finding {
	f, _ := e.problem(api.ProblemNodeImpaired, x.Type+"-"+bucketSubject(x.Bucket))
	f.Bucket, f.Summary, f.Next, f.Command = x.Bucket, fmt.Sprintf(summary, api.ReadableURLs(x.Bucket)), next, "isergate problem list --details"
	return f
}

func (e *evaluation) unsafe(x api.Fault, cause, summary, next string) *finding {
	f, _ := e.problem(api.ProblemBucketUnsafe, cause+"-"+bucketSubject(x.Bucket))
	f.Bucket, f.Summary, f.Next, f.Command = x.Bucket, fmt.Sprintf(summary, api.ReadableURLs(x.Bucket)), next, "isergate doctor"
	for i := range e.Volumes {
		if v := &e.Volumes[i]; v.Bucket == x.Bucket && (x.Volume == "" || x.Volume == v.UUID) {
			f.affects(v.Name)
		}
	}
	return f
}
