package volumecmd

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

// With every flag given, a request has no field left that is a setting.
func TestSettingFlagsReachEveryRequest(t *testing.T) {
	cmd := &cobra.Command{Use: "set"}
	f := addSettingFlags(cmd)
	if f.create() != (api.CreateVolume{}) || f.change() != (api.ChangeVolume{}) || !reflect.ValueOf(f.clone()).IsZero() {
		t.Error("omitted flags are sent, which an older gateway refuses")
	}
	args := strings.Fields(`--ack=memory --flush=object --on-unmet=error --dirty-budget=16MiB --recovery-point=2s --history=1h
		--max-iops=100 --max-bandwidth=1MiB --burst=2s --compression=off --cache=pinned --protect --label=a=b,c=d`)
	if err := cmd.ParseFlags(args); err != nil || len(args)+1 != len(f.names()) || f.labels.set["a"] != "b,c=d" {
		t.Fatal(err, f.names(), f.labels)
	}
	// The missing flag is --durability, which stands for --ack and --flush.
	others := strings.Fields("Name SizeBytes BlockSize Target LUN Encrypt Unencrypted Snapshot At")
	for _, r := range []any{f.create(), f.clone(), f.change()} {
		for field, value := range reflect.ValueOf(r).Fields() {
			if value.IsZero() && !slices.Contains(others, field.Name) {
				t.Errorf("no flag sets %T.%s", r, field.Name)
			}
		}
	}
}
