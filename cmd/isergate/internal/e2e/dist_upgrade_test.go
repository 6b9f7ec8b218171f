package e2e

import (
	"path/filepath"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// lastConffile is the last release whose packages contained /etc/isergate/isergate.yaml.
const lastConffile = "0.5.0"

// buildPackages makes a deb and an rpm from a deploy directory, with placeholders for the program and
// the manual. The sample differs from version to version, as it has between releases.
const buildPackages = `
nfpm=$1 deploy=$2 out=$3; export ARCH=amd64 PACKAGE_VERSION=$4 MAINTAINER='Test <test@example.com>' DEB_LIBC= RPM_LIBC=
mkdir -p "$out"/work$4/{manual,tree/{man,completions}}; cd "$out/work$4"
cp -r "$deploy" tree/deploy; cp -r "$deploy/package" .
touch changelog.gz manual/index tree/{isergate,LICENSE,THIRD-PARTY-LICENSES,man/isergate.1.gz,completions/isergate.{bash,fish,zsh}}
echo "# version $4" >>tree/deploy/isergate.yaml
for format in deb rpm; do "$nfpm" package --config package/nfpm.yaml --packager $format --target "$out/$4.$format"; done`

// TestPackagesKeepTheConfiguration runs the real package managers. Version 1 has the released
// packaging, and 2 and 3 have today's.
func TestPackagesKeepTheConfiguration(t *testing.T) {
	t.Parallel()
	testtier.System.Only(t)
	testtier.System.Need(t, "git", "dpkg", "rpm", "systemd-sysusers")
	dir, commit := t.TempDir(), testtier.MustRelease(lastConffile).Commit
	if r := execute(t, nil, "git", "-C", repoRoot, "archive", "-o", dir+"/released.tar", commit, "deploy"); r.code != 0 {
		t.Skip("the checkout lacks the release:", r.stderr)
	}
	must(t, "tar", "-C", dir, "-xf", dir+"/released.tar")
	must(t, "go", "build", "-C", repoRoot+"/.ci/nfpm", "-o", dir+"/nfpm", "github.com/goreleaser/nfpm/v2/cmd/nfpm")
	current, err := filepath.Abs(repoRoot + "/deploy")
	if err != nil {
		t.Fatal(err)
	}
	var packages []string
	for version, deploy := range map[string]string{"1": dir + "/deploy", "2": current, "3": current} {
		must(t, "bash", "-ec", buildPackages, "bash", dir+"/nfpm", deploy, dir, version)
		packages = append(packages, dir+"/"+version+".deb", dir+"/"+version+".rpm")
	}
	for format, script := range map[string]string{
		"deb": `
put() { dpkg --force-depends -i $1.deb </dev/null >said 2>&1; install isergate /usr/bin/; }
erase() { dpkg --purge isergate >said 2>&1; }
after_removal() { [ ! -e $config ]; }
rm -rf /var/lib/dpkg; mkdir /var/lib/dpkg; : >/var/lib/dpkg/status

put 1; echo '# edited' >>$config; cp $config wanted
dpkg --remove isergate >said 2>&1; put 2; cmp wanted $config
dpkg --remove isergate >said 2>&1; put 3; cmp wanted $config
dpkg --force-depends --force-confold -i 1.deb </dev/null >said 2>&1; cmp wanted $config
erase`,
		"rpm": `
put() { rpm --dbpath /tmp/rpm -U --nodeps --ignorearch --oldpackage --excludedocs $1.rpm </dev/null >said 2>&1; install isergate /usr/bin/; }
erase() { rpm --dbpath /tmp/rpm -e isergate >said 2>&1; }
after_removal() { [ ! -e $config ]; cmp wanted $config.rpmsave; }

put 2; echo '# edited' >>$config; cp $config wanted
put 1; cmp wanted $config
erase`,
	} {
		t.Run(format, func(t *testing.T) {
			inThrowAwayRoot(t, script+`
forget() { rm -rf /etc/isergate /var/lib/isergate; }
upgrade() {
	cp $config wanted; before=$(stat -c %U:%G:%a $config; ls /etc/isergate)
	for version; do put $version; cmp wanted $config; [ "$(stat -c %U:%G:%a $config; ls /etc/isergate)" = "$before" ]; done
}
forget; put 1; upgrade 2 3
as isergate isergate config check $config >said
erase; [ ! -e $config ]

for first in 1 2; do
	forget; put $first
	grep -qx "# version $first" $config; as isergate isergate config check $config >said
	isergate init $small --bucket /var/lib/isergate/bucket >said 2>&1
	upgrade $(seq $((first + 1)) 3)
	start_service; down
	erase; after_removal
	[ -e /etc/isergate/master.key ]; [ -e /var/lib/isergate/catalog ]; id isergate >said
done

# An upgrade does not put the sample in place of a missing file: the service would start empty.
forget; put 2; rm $config; put 3; [ ! -e $config ]; erase
# A first installation keeps a file that was there before.
forget; mkdir /etc/isergate; echo 'name: early' | tee wanted >$config; put 2; cmp wanted $config
`, packages...)
		})
	}
}
