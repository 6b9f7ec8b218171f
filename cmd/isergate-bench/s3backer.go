package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"

	"golang.org/x/sys/unix"
)

const (
	peerS3backer  = "s3backer"
	s3backerBlock = 256 << 10
)

var s3backerClean = regexp.MustCompile(`block_cache_dirty_ratio +0\.0+\n`)

// s3backerMissing returns why s3backer cannot run on this machine, or nil.
func s3backerMissing() error {
	_, program := exec.LookPath("s3backer")
	return errors.Join(program, unix.Access("/dev/fuse", unix.W_OK))
}

// startS3backer mounts the bucket as a file with an empty cache, and exports it as a LUN of tgt.
// Every call mounts the same data.
func (t *tier) startS3backer(ctx context.Context, lun uint16, cacheBytes int64, more ...string) (*target, error) {
	mount := filepath.Join(t.dir, fmt.Sprint(peerS3backer, lun))
	if err := os.Mkdir(mount, 0o700); err != nil {
		return nil, err
	}
	args := append(more, "-f", "--force", "--listBlocks", "--baseURL="+t.distant.Endpoint+"/", "--prefix=s3backer/",
		"--accessFile="+os.DevNull, "--accessId="+t.server.AccessKey, "--accessKey="+t.server.SecretKey,
		fmt.Sprint("--size=", t.o.Size), fmt.Sprint("--blockSize=", s3backerBlock), fmt.Sprint("--blockCacheThreads=", coldDepth),
		"--blockCacheFile="+mount+".cache", fmt.Sprint("--blockCacheSize=", cacheBytes/s3backerBlock), "--blockCacheWriteDelay=5000",
		"--md5CacheSize=0", "--md5CacheTime=0", "--minWriteDelay=0", // these work around eventual consistency
		"-o", "big_writes", bucketName, mount)
	p, err := t.launcher.start(peerS3backer, t.dir, exec.Command("s3backer", args...))
	if err != nil {
		return nil, err
	}
	t.cleanup = append(t.cleanup, func() {
		p.kill()
		_ = unix.Unmount(mount, unix.MNT_DETACH) // it may never have been mounted
	})
	file := filepath.Join(mount, "file")
	if err := poll(ctx, startPatience, func() (bool, error) { return unix.Access(file, unix.F_OK) == nil, p.ended() }); err != nil {
		return nil, err
	}
	unit := t.tgt.unit(lun)
	tgtCPU := unit.cpu
	unit.name = peerS3backer
	unit.cpu = func() (time.Duration, error) {
		own, err := cpu(p.cmd.Process.Pid)
		front, frontErr := tgtCPU()
		return own + front, errors.Join(err, frontErr)
	}
	unit.settle = func(ctx context.Context) error {
		return poll(ctx, waitPatience, func() (bool, error) {
			stats, err := os.ReadFile(filepath.Join(mount, "stats"))
			return s3backerClean.Match(stats), err
		})
	}
	return unit, t.tgt.admin(ctx, "--op", "new", "--mode", "logicalunit", "--tid", "1", "--lun", fmt.Sprint(lun), "-b", file)
}
