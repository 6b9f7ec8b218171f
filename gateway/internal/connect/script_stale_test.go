package connect

import (
	"strings"
	"testing"
)

func TestScriptReplacesOutdatedDevices(t *testing.T) {
	type files = map[string]string
	answers := func(wwid, revision string) files {
		return files{path + "rev": "1   ", "lib/udev/scsi_id": "#!/bin/sh\necho ID_REVISION=" + revision + "\necho ID_SERIAL=" + wwid}
	}
	const marker = "run/udev/isergate/36a.new"
	withoutPaths := files{"sys/block/dm-1/dm/name": "mpathb", "sys/block/dm-1/dm/uuid": "mpath-36024953b", "run/udev/isergate/36024953b.new": "2"}
	for name, c := range map[string]struct {
		files        files
		inUse        bool
		fails        bool
		calls, never string
	}{
		"current":                 {files: answers("36a", "1"), inUse: true, calls: "--rescan", never: "multipath -f"},
		"reverted":                {files: answers("36a", "12"), calls: "multipath -f mpatha", never: "--logout"},
		"reverted and mounted":    {files: answers("36a", "2"), inUse: true, fails: true, calls: "disablequeueing map mpatha", never: "--rescan"},
		"another disk's answer":   {files: answers("36b", "2"), inUse: true, calls: "--rescan", never: "multipath -f"},
		"a path that is down":     {files: files{path + "rev": "1", session + "state": "FAILED", marker: "2"}, inUse: true, fails: true, calls: "disablequeueing map mpatha", never: "--login"},
		"a mounted map, no paths": {files: withoutPaths, inUse: true, fails: true, calls: "disablequeueing map mpathb", never: "--rescan"},
	} {
		broken := ""
		if c.inUse {
			broken = "multipath -f"
		}
		out, calls, err := runScript(t, testSetup("iqn.a", "secret"), c.files, broken)
		failed := err != nil
		if failed != c.fails || failed != strings.Contains(out, "is still in use") || !strings.Contains(calls, c.calls) || strings.Contains(calls, c.never) {
			t.Errorf("%s: %v\n%s%s", name, err, calls, out)
		}
	}
}
