package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
)

// Two files say where a disk belongs: the configuration's mounts file, which init writes, and
// /etc/fstab. Neither identifies the disk, so any new one may take its place. The node writes neither.

const mountsHeader = "# isergate starts only while a file system is mounted at each of these paths.\n"

// machine is the source of mount points.
type machine struct {
	fstab  string
	mounts func() (mountTable, error)
}

var thisMachine = machine{"/etc/fstab", func() (mountTable, error) { return mountinfo.GetMounts(nil) }}

// MountsFileText returns the content of a mounts file for the file systems that hold the directories now.
func MountsFileText(c *config.Config) []byte { return thisMachine.mountsFileText(c) }

func (m machine) mountsFileText(c *config.Config) []byte {
	table, _ := m.mounts() // without /proc there is nothing to record
	var points []string
	for _, d := range directories(c) {
		if point := table.mountPoint(resolve(d.path)); point != "/" && !slices.Contains(points, point+"\n") {
			points = append(points, point+"\n")
		}
	}
	return []byte(mountsHeader + strings.Join(points, ""))
}

// CheckMounts is the part of Check that a node with new, empty disks must pass too.
func CheckMounts(c *config.Config) error {
	_, err := thisMachine.checkMounts(c)
	return err
}

// checkMounts returns an error if a directory lies below a mount point at which nothing is mounted.
// If only fstab names that mount point and the node has used the directory, the result is a warning,
// because earlier releases started there.
func (m machine) checkMounts(c *config.Config) (warnings []Warning, err error) {
	required, err := readMountsFile(c.MountsFile())
	if err != nil {
		return nil, err
	}
	for _, point := range required { // a mistyped line must not turn the check off
		holds := slices.ContainsFunc(directories(c), func(d directory) bool { return within(resolve(d.path), point) })
		if !holds && m.missingMount(point, []string{point}) != "" {
			return nil, fmt.Errorf("%s: %q is not mounted, and holds none of this node's directories: correct or remove that line", c.MountsFile(), point)
		}
	}
	fstab, _ := textfile.Read(m.fstab) // a container has none
	expected := slices.Concat(required, parseFstab(string(fstab)))
	for _, d := range directories(c) {
		_, statErr := os.Stat(filepath.Join(d.path, d.usedIf)) // this also triggers an automount
		point := m.missingMount(resolve(d.path), expected)
		text := fmt.Sprintf("%s: %s belongs on the file system at %s, which is not mounted", d.key, d.path, point)
		source := m.fstab
		switch {
		case point == "":
			continue
		case slices.Contains(required, point):
			source = c.MountsFile()
		case !errors.Is(statErr, fs.ErrNotExist):
			warnings = append(warnings, Warning{NotMounted, text + ", so the data below the mount point is used",
				"stop the gateway and mount the disk, or remove its line from " + m.fstab})
			continue
		}
		return nil, fmt.Errorf("%s: mount its disk, or a new one if it is lost. To do without that disk, remove its line from %s", text, source)
	}
	return warnings, nil
}

// missingMount returns the first of the mount points above dir that is not in use, or "". A file
// system between that point and dir also counts, as a container's volume does.
func (m machine) missingMount(dir string, points []string) string {
	points = slices.DeleteFunc(slices.Clone(points), func(point string) bool { return point == "/" || !within(dir, point) })
	if len(points) == 0 {
		return ""
	}
	table, err := m.mounts()
	if err != nil { // without /proc there is no evidence
		return ""
	}
	actual := table.mountPoint(dir)
	if i := slices.IndexFunc(points, func(point string) bool { return !within(actual, point) }); i >= 0 {
		return points[i]
	}
	return ""
}

func readMountsFile(name string) ([]string, error) {
	if name == "" {
		return nil, nil
	}
	text, err := textfile.Read(name)
	if err != nil {
		return nil, fmt.Errorf("cannot read the list of mount points: %w: make it readable for the gateway's user", err)
	}
	points, err := parseMountsFile(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	for i, point := range points {
		points[i] = resolve(point)
	}
	return points, nil
}

// parseMountsFile reads one absolute path from each line that is not empty or a comment.
func parseMountsFile(text string) (points []string, err error) {
	for line := range strings.Lines(text) {
		switch line = strings.TrimSpace(line); {
		case line == "", line[0] == '#':
		case !filepath.IsAbs(line):
			return nil, fmt.Errorf("invalid mount point %q: write one absolute path on each line", line)
		default:
			points = append(points, filepath.Clean(line))
		}
	}
	return points, nil
}

var fstabEscapes = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\134`, `\`)

// parseFstab returns the mount points of an fstab(5), except for directories that are bound onto themselves.
func parseFstab(text string) (points []string) {
	for line := range strings.Lines(text) {
		f := strings.Fields(line)
		if len(f) < 2 || f[0][0] == '#' {
			continue
		}
		if filepath.IsAbs(f[1]) && filepath.Clean(f[0]) != filepath.Clean(f[1]) {
			points = append(points, filepath.Clean(fstabEscapes.Replace(f[1])))
		}
	}
	return points
}

// mountTable lists the mounts of this process, oldest first.
type mountTable []*mountinfo.Info

// place is a directory within a file system.
type place struct {
	major, minor int
	path         string
}

func (t mountTable) locate(path string) (p place) {
	longest := 0
	for _, m := range t {
		if m.FSType != "autofs" && within(path, m.Mountpoint) && len(m.Mountpoint) >= longest {
			p, longest = place{m.Major, m.Minor, filepath.Join(m.Root, strings.TrimPrefix(path, m.Mountpoint))}, len(m.Mountpoint)
		}
	}
	return p
}

// mountPoint returns where the file system that holds path is mounted. A directory that is bound onto
// itself is no mount point: systemd does that for ReadWritePaths=, whether the disk is there or not.
func (t mountTable) mountPoint(path string) string {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		here, below := t.locate(path), t.locate(filepath.Dir(path))
		below.path = filepath.Join(below.path, filepath.Base(path))
		if here != below && here != (place{}) { // a chroot's table lacks the root
			return path
		}
	}
	return "/"
}

// resolve follows the symbolic links in the part of path that exists.
func resolve(path string) string {
	existing := ExistingParent(path)
	resolved, err := filepath.EvalSymlinks(existing)
	if err != nil {
		return path
	}
	return filepath.Join(resolved, strings.TrimPrefix(path, existing))
}

// within reports whether path is dir or lies below it.
func within(path, dir string) bool {
	return dir == "/" || strings.HasPrefix(path+"/", dir+"/")
}
