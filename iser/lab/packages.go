package lab

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
)

//go:embed packages.sh
var packagesScript string

// BuildPackages returns the disk image for Options.Packages, and builds it on first use. Boot
// calls it; calling it earlier keeps the download out of a test's time limit. The image is cached
// in Dir, so it is removed together with the guest.
func BuildPackages(ctx context.Context, packages []string) (string, error) {
	dir, err := Find()
	if err != nil {
		return "", err
	}
	packages = slices.Sorted(slices.Values(packages))
	sum := sha256.Sum256(fmt.Append(nil, packagesScript, packages))
	image := filepath.Join(dir, fmt.Sprintf("packages-%x.img", sum[:6]))

	cache := filepath.Dir(dir)
	lock, err := os.OpenFile(filepath.Join(cache, "lab.lock"), os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return "", fmt.Errorf("lab: %w", err)
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("lab: %s: %w", lock.Name(), err)
	}
	if _, err := os.Stat(image); err == nil {
		return image, nil
	}
	args := append([]string{"-c", packagesScript, "packages.sh", image, filepath.Join(cache, "lab-downloads")}, packages...)
	if out, err := exec.CommandContext(ctx, "bash", args...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("lab: cannot unpack %v (try apt-get update): %w\n%s", packages, err, out)
	}
	return image, nil
}

// mountPackages overlays the guest's /usr with that of the packages, which are on its last disk.
// Files that the guest already has in /etc and /var are kept.
const mountPackages = `
disks=(/dev/vd?)
mkdir -p /lab/packages /lab/upper /lab/work
mount -o ro "${disks[-1]}" /lab/packages
modprobe overlay
mount -t overlay overlay -o lowerdir=/lab/packages/usr:/usr,upperdir=/lab/upper,workdir=/lab/work /usr
cp -an /lab/packages/etc /lab/packages/var /
`
