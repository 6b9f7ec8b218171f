package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// configFile sorts first, so that an administrator's files override it.
const configFile = "/etc/multipath/conf.d/00-isergate-csi.conf"

const config = `# Written by isergate-csi. To override a setting, add a file that sorts after this one.
blacklist_exceptions {
    wwid "^36024953"
    device {
        vendor "ISERGATE"
        product ".*"
    }
}
devices {
    device {
        vendor "ISERGATE"
        product ".*"
        path_grouping_policy group_by_prio
        prio alua
        failback immediate
        no_path_retry 30
        fast_io_fail_tmo 1
        skip_kpartx yes
    }
}`

// earlierConfig is the text that releases up to 0.6.0 wrote.
const earlierConfig = `# Written by isergate-csi. To override a setting, add a file that sorts after this one.
devices {
    device {
        vendor "ISERGATE"
        product ".*"
        path_grouping_policy group_by_prio
        prio alua
        failback immediate
        no_path_retry 30
        skip_kpartx yes
    }
}`

// configWithoutTimeout leaves fast_io_fail_tmo to the administrator.
var configWithoutTimeout = strings.Replace(config, "        fast_io_fail_tmo 1\n", "", 1)

// innerSections matches the sections of a multipath configuration that contain no other.
var innerSections = regexp.MustCompile(`\w+\s*\{[^{}]*\}`)

// timeoutIsChosen reports whether another file sets fast_io_fail_tmo, for all disks or for ours.
// Our device section would override that.
func timeoutIsChosen() bool {
	timeout, vendor := regexp.MustCompile(`(?m)^\s*fast_io_fail_tmo\s`), regexp.MustCompile(`(?m)^\s*vendor\s.*ISERGATE`)
	files, _ := filepath.Glob(root + filepath.Dir(configFile) + "/*.conf")
	for _, file := range append(files, root+"/etc/multipath.conf") {
		if file == root+configFile {
			continue
		}
		for _, section := range innerSections.FindAllString(read(file), -1) {
			applies := strings.HasPrefix(section, "defaults") || vendor.MatchString(section)
			if applies && timeout.MatchString(section) {
				return true
			}
		}
	}
	return false
}

// moveFile exists while paths move to iSER, and sorts last.
const moveFile = "/etc/multipath/conf.d/zz-isergate-move.conf"

const moveConfig = `# Written by isergate-csi during a move to iSER. The next move removes this file.
devices {
    device {
        vendor "ISERGATE"
        product ".*"
        path_grouping_policy failover
        detect_pgpolicy no
    }
}
`

// isMoving also holds after an interrupted move.
func isMoving() bool { return read(root+moveFile) != "" }

// drainTime is how long a map gets to complete the requests that it has queued.
const drainTime = 5 * time.Second

// preferringOldPaths runs f while multipath leaves new paths idle. A request that was queued for
// TCP can have gaps between its buffers, which most adapters cannot send, so it would hang on an iSER
// path. Requests that are queued after the map has such a path have no gaps. The first iSER path
// therefore stays idle for drainTime, while the old paths complete the earlier requests.
func (h *Host) preferringOldPaths(ctx context.Context, f func() error) error {
	if h.ExternalConfig {
		return f()
	}
	err := os.WriteFile(root+moveFile, []byte(moveConfig), 0o644)
	if err == nil {
		err = h.run(ctx, "multipathd", "reconfigure")
	}
	if err == nil {
		err = f()
	}
	return errors.Join(err, os.Remove(root+moveFile), h.run(ctx, "multipathd", "reconfigure"))
}

// configureLocked writes multipathd's settings, unless an administrator has edited the file.
func (h *Host) configureLocked(ctx context.Context) error {
	if h.configured || h.ExternalConfig {
		return nil
	}
	// The marker covers a crash between writing the file and reloading it.
	file := root + configFile
	pending := file + ".pending"
	_, err := os.Stat(pending)
	interrupted := err == nil
	text := read(file)
	wanted := config
	if timeoutIsChosen() {
		wanted = configWithoutTimeout
	}
	unedited := slices.ContainsFunc([]string{config, configWithoutTimeout, earlierConfig}, func(own string) bool {
		torn := interrupted && strings.HasPrefix(own, text)
		return text == own || torn
	})
	switch {
	case text == wanted:
	case text == "", unedited:
		err := errors.Join(
			os.MkdirAll(filepath.Dir(file), 0o755),
			os.WriteFile(pending, nil, 0o644),
			os.WriteFile(file, []byte(wanted+"\n"), 0o644),
		)
		if err != nil {
			return fmt.Errorf("%w: if /etc is read-only, configure multipathd yourself and set node.configureMultipath=false", err)
		}
	default:
		h.Log.Warn("keeping edited multipath settings; to get the current ones, delete the file and restart the plugin", "file", configFile)
	}
	if _, err := os.Stat(pending); err == nil {
		if err := h.run(ctx, "multipathd", "reconfigure"); err != nil {
			return fmt.Errorf("%w: install multipath-tools on the node and start multipathd", err)
		}
		if err := os.Remove(pending); err != nil {
			return err
		}
	}
	h.configured = true
	return nil
}
