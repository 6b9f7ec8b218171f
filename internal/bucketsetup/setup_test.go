package bucketsetup

import (
	"encoding/json"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestManualHasThePolicy(t *testing.T) {
	manual, err := os.ReadFile("../../docs/operate/object-stores.md")
	if err != nil {
		t.Fatal(err)
	}
	_, block, _ := strings.Cut(string(manual), "```json\n")
	block, _, _ = strings.Cut(block, "```")
	var shown Policy
	if err := json.Unmarshal([]byte(block), &shown); err != nil {
		t.Fatal(err)
	}
	printed, err := NewPolicy([]Place{{Bucket: "BUCKET", Prefix: "PREFIX"}}, Key{Layout: Locked, LockDays: LockDays})
	if err != nil || !reflect.DeepEqual(shown, printed) {
		t.Errorf("the manual shows\n%+v\nbut the command prints\n%+v (%v)", shown, printed, err)
	}
}

func TestPolicyGrantsWhatItsKeyNeeds(t *testing.T) {
	for layout := Plain; layout <= Locked; layout++ {
		for _, amazon := range []bool{false, true} {
			for _, readOnly := range []bool{false, true} {
				p, _ := NewPolicy([]Place{{Bucket: "b", Amazon: amazon}}, Key{layout, readOnly, 1})
				has := func(effect, action string) bool {
					return slices.ContainsFunc(p.Statement, func(s Statement) bool { return s.Effect == effect && slices.Contains(s.Action, "s3:"+action) })
				}
				for action, want := range map[string]bool{
					"GetObject": true, "PutObject": !readOnly, "DeleteObject": !readOnly, "DeleteObjectVersion": false, "GetObjectVersion": layout > Plain,
					"PutObjectRetention": layout == Locked && !readOnly, "GetIntelligentTieringConfiguration": amazon,
				} {
					if has("Allow", action) != want {
						t.Errorf("%s is allowed: %t, in %+v", action, !want, p)
					}
				}
				if has("Deny", "DeleteObjectVersion") == readOnly || has("Deny", "PutObjectRetention") != has("Allow", "PutObjectRetention") {
					t.Errorf("a denial is missing from %+v", p)
				}
			}
		}
	}
}
