// Package bucketsetup has the table of what a site's S3 key needs. "isergate bucket policy" prints it,
// and "isergate doctor" names the rows that a key lacks. A test compares the manual with it.
package bucketsetup

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Layout is what a bucket keeps of deleted objects. Each layout includes the one before.
type Layout int

// The layouts.
const (
	Plain Layout = iota
	Versioned
	Locked
)

// Layouts has the names of the layouts, in order.
var Layouts = []string{"plain", "versioned", "locked"}

// ParseLayout takes one of Layouts.
func ParseLayout(name string) (Layout, error) {
	i := slices.Index(Layouts, name)
	if i < 0 {
		return 0, fmt.Errorf("unknown layout %.40q: use one of %s", name, strings.Join(Layouts, ", "))
	}
	return Layout(i), nil
}

// The recommended periods. Locks are extended when half of theirs is left, which must cover the versions' own.
const (
	LockDays    = 20
	VersionDays = LockDays / 2
)

const maxDays = 36500 // S3's longest lock

// The uses of permissions that doctor tries one by one. Those of settings are the names in
// objectstore.Retention.Unreadable.
const (
	ListVersions  = "listing versions"
	ReadVersions  = "reading versions"
	ReadLocks     = "reading locks"
	ExtendLocks   = "extending locks"
	DeleteVersion = "deleting versions"
)

type permission struct {
	action, use string
	onBucket    bool   // otherwise on the objects below the prefix
	from        Layout // the first that needs it
	reader      bool   // a read-only key has it too
	amazonOnly  bool   // other stores refuse a policy that names it
	denied      bool
}

var permissions = []permission{
	{action: "s3:ListBucket", onBucket: true, reader: true}, // without it, a missing object is "access denied"
	{action: "s3:GetBucketVersioning", use: "versioning", onBucket: true, reader: true},
	{action: "s3:GetBucketObjectLockConfiguration", use: "object lock", onBucket: true, reader: true},
	{action: "s3:GetLifecycleConfiguration", use: "lifecycle", onBucket: true, reader: true},
	{action: "s3:GetIntelligentTieringConfiguration", use: "Intelligent-Tiering", onBucket: true, reader: true, amazonOnly: true},
	{action: "s3:ListBucketVersions", use: ListVersions, onBucket: true, from: Versioned, reader: true},
	{action: "s3:GetObject", reader: true},
	{action: "s3:PutObject"},
	{action: "s3:DeleteObject"},
	{action: "s3:GetObjectVersion", use: ReadVersions, from: Versioned, reader: true},
	{action: "s3:GetObjectRetention", use: ReadLocks, from: Versioned},
	{action: "s3:PutObjectRetention", use: ExtendLocks, from: Locked},
	{action: "s3:DeleteObjectVersion", use: DeleteVersion, denied: true}, // on MinIO, s3:DeleteObject includes it
}

// Actions names the permissions for some uses, separated by commas.
func Actions(uses ...string) string {
	var actions []string
	for _, p := range permissions {
		if p.use != "" && slices.Contains(uses, p.use) {
			actions = append(actions, p.action)
		}
	}
	return strings.Join(actions, ", ")
}

// Place is a prefix of a bucket.
type Place struct {
	Bucket, Region string
	Prefix         string // without slashes at its ends; it may be empty
	Amazon         bool
}

func (p Place) keyPrefix() string { return strings.TrimPrefix(p.Prefix+"/", "/") }

func (p Place) arn() string {
	partition := "aws"
	if p.Amazon && strings.HasPrefix(p.Region, "cn-") {
		partition = "aws-cn"
	} else if p.Amazon && strings.HasPrefix(p.Region, "us-gov-") {
		partition = "aws-us-gov"
	}
	return "arn:" + partition + ":s3:::" + p.Bucket
}

// Key describes the key that a policy is for.
type Key struct {
	Layout   Layout
	ReadOnly bool
	LockDays int // the bucket's default retention
}

// Policy is an IAM policy, for encoding as JSON.
type Policy struct {
	Version   string
	Statement []Statement
}

// Statement is a part of a Policy.
type Statement struct {
	Principal map[string][]string `json:",omitempty"`
	Effect    string
	Action    []string
	Resource  []string
	Condition map[string]map[string]string `json:",omitempty"`
}

// NewPolicy returns all that a key needs in some places of one store.
func NewPolicy(places []Place, k Key) (Policy, error) {
	if k.LockDays < 1 || k.LockDays > maxDays {
		return Policy{}, fmt.Errorf("invalid retention of %d days: use 1 to %d", k.LockDays, maxDays)
	}
	onBuckets, onObjects, denied := Statement{Effect: "Allow"}, Statement{Effect: "Allow"}, Statement{Effect: "Deny"}
	amazon := true
	for _, p := range places {
		if strings.ContainsAny(p.Prefix, "*?$") {
			return Policy{}, fmt.Errorf("a policy would read the prefix %.80q as a pattern: choose one without *, ? and $", p.Prefix)
		}
		onBuckets.Resource = addOnce(onBuckets.Resource, p.arn())
		onObjects.Resource = addOnce(onObjects.Resource, p.arn()+"/"+p.keyPrefix()+"*")
		amazon = amazon && p.Amazon
	}
	denied.Resource = onObjects.Resource
	if !amazon { // SeaweedFS checks a listing against its prefix
		onBuckets.Resource = append(onBuckets.Resource, onObjects.Resource...)
	}
	for _, p := range permissions {
		switch {
		case p.from > k.Layout:
		case p.amazonOnly && !amazon:
		case k.ReadOnly && !p.reader:
		case p.denied:
			denied.Action = append(denied.Action, p.action)
		case p.onBucket:
			onBuckets.Action = append(onBuckets.Action, p.action)
		default:
			onObjects.Action = append(onObjects.Action, p.action)
		}
	}
	policy := Policy{"2012-10-17", []Statement{onBuckets, onObjects}}
	if k.ReadOnly {
		return policy, nil
	}
	policy.Statement = append(policy.Statement, denied)
	if k.Layout < Locked {
		return policy, nil
	}
	// A stolen key must not lock objects for years. The gateway rounds a lock up to midnight.
	policy.Statement = append(policy.Statement, Statement{nil, "Deny", []string{"s3:PutObjectRetention"}, denied.Resource,
		map[string]map[string]string{"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": fmt.Sprint(k.LockDays + 2)}}})
	if !amazon { // MinIO does not apply that bound to uploads, and the gateway's own name no lock
		policy.Statement = append(policy.Statement, Statement{nil, "Deny", []string{"s3:PutObject"}, denied.Resource,
			map[string]map[string]string{"StringLike": {"s3:object-lock-mode": "?*"}}}) // Ceph misreads Null
	}
	return policy, nil
}

// NamePrincipal makes p a bucket policy for the user with the given ARN.
func (p Policy) NamePrincipal(arn string) error {
	if !strings.HasPrefix(arn, "arn:") || strings.Contains(arn, "*") {
		return fmt.Errorf("invalid principal %.80q: name one user, as in arn:aws:iam:::user/NAME", arn)
	}
	for i := range p.Statement {
		p.Statement[i].Principal = map[string][]string{"AWS": {arn}}
	}
	return nil
}

func addOnce(list []string, s string) []string {
	if slices.Contains(list, s) {
		return list
	}
	return append(list, s)
}

// Lifecycle is the lifecycle configuration of a bucket, for encoding as JSON.
type Lifecycle struct{ Rules []Rule }

// Rule removes the noncurrent versions below a prefix, and then their delete markers.
type Rule struct {
	ID, Status                  string
	Filter                      struct{ Prefix string }
	NoncurrentVersionExpiration struct{ NoncurrentDays int }
	Expiration                  struct{ ExpiredObjectDeleteMarker bool }
}

// NewLifecycle returns the rules for some prefixes of one bucket, which keep versions for some days.
func NewLifecycle(places []Place, layout Layout, days int) (Lifecycle, error) {
	if layout == Plain {
		return Lifecycle{}, errors.New("a bucket without versions needs no lifecycle rule")
	} else if days < 1 || days > maxDays {
		return Lifecycle{}, fmt.Errorf("invalid period of %d days: use 1 to %d", days, maxDays)
	}
	var l Lifecycle
	for i, p := range places {
		if p.Bucket != places[0].Bucket {
			return Lifecycle{}, errors.New("each bucket has its own lifecycle rules: name prefixes of one bucket")
		}
		r := Rule{ID: fmt.Sprint("isergate-", i+1), Status: "Enabled"}
		r.Filter.Prefix, r.NoncurrentVersionExpiration.NoncurrentDays, r.Expiration.ExpiredObjectDeleteMarker = p.keyPrefix(), days, true
		l.Rules = append(l.Rules, r)
	}
	return l, nil
}
