package bucketcmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func TestKeyStatusJudgesMirrors(t *testing.T) {
	needs := func(name, key string) api.MirrorKeys {
		return api.MirrorKeys{Volumes: []api.VolumeKey{{UUID: "id", Name: name, MasterKey: key}}}
	}
	for _, test := range []struct {
		loaded string
		mirror api.MirrorKeys
		fails  bool
		says   string
	}{
		{"new old", needs("v", "new"), false, ""},
		{"new old", needs("v", "old"), false, "still needs master key old for volume v"},
		{"new", needs("v", "old"), true, "no node has it"},
		{"new", needs("", "old"), false, "still needs master key old for volume id"},
		{"new", needs("v", ""), false, "no readable wrapped key"},
		{"new old", api.MirrorKeys{Error: "down"}, false, "are unknown: down: keep all keys"},
		{"", api.MirrorKeys{Error: "down"}, false, ""},
	} {
		var said strings.Builder
		c := &cli.Env{Stderr: &said}
		err := checkMirrorKeys(c, api.Keys{Nodes: []api.NodeKeys{{Keys: strings.Fields(test.loaded)}}, Mirrors: []api.MirrorKeys{test.mirror}})
		if err != nil {
			fmt.Fprint(&said, err)
		}
		if (err != nil) != test.fails || !strings.Contains(said.String(), test.says) || test.says == "" && said.Len() > 0 {
			t.Errorf("%+v: %q, %v", test, &said, err)
		}
	}
}
