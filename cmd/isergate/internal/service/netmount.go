package service

import (
	"context"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// followsInitiator reports whether systemd mounts the file system of a path after open-iscsi, as it
// does with all network mounts. The unit starts before open-iscsi, so it cannot wait for such a mount.
func followsInitiator(path string) bool {
	if !systemdRuns() {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	// Without an answer, the path counts as local.
	points, _ := exec.CommandContext(ctx, "findmnt", "--list", "--noheadings", "--output=TARGET", "--target", existingParent(path)).Output()
	point, _, _ := strings.Cut(string(points), "\n")
	if point == "" || point == "/" {
		return false
	}
	after, _ := exec.CommandContext(ctx, "systemctl", "show", "--value", "--property=After", "--", point).Output()
	return slices.Contains(strings.Fields(string(after)), "remote-fs-pre.target")
}
