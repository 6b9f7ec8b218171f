// Package owner keeps a gateway's files usable for the user that runs it, also when root runs a
// command in its place.
package owner

import (
	"fmt"
	"os"
	"os/user"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// User is an account, which need not have a name.
type User struct{ UID, GID int }

// Self returns the user of this process.
func Self() User { return User{os.Geteuid(), os.Getegid()} }

// Lookup finds a user by name or number.
func Lookup(name string) (User, error) {
	account, err := user.Lookup(name)
	if uid, notNumber := strconv.Atoi(name); err != nil && notNumber == nil {
		if account, err = user.LookupId(name); err != nil {
			return User{uid, uid}, nil
		}
	}
	if err != nil {
		return User{}, err
	}
	uid, _ := strconv.Atoi(account.Uid) // both are numbers on Linux
	gid, _ := strconv.Atoi(account.Gid)
	return User{uid, gid}, nil
}

// Of returns the owner of a file.
func Of(path string) (User, error) {
	info, err := os.Stat(path)
	if err != nil {
		return User{}, err
	}
	stat := info.Sys().(*syscall.Stat_t)
	return User{int(stat.Uid), int(stat.Gid)}, nil
}

// String returns the user's name, or else the number.
func (u User) String() string {
	if account, err := user.LookupId(strconv.Itoa(u.UID)); err == nil {
		return account.Username
	}
	return strconv.Itoa(u.UID)
}

// Group returns the name of the user's group, or else the number.
func (u User) Group() string {
	if group, err := user.LookupGroupId(strconv.Itoa(u.GID)); err == nil {
		return group.Name
	}
	return strconv.Itoa(u.GID)
}

func (u User) groups() []uint32 {
	groups := []uint32{uint32(u.GID)}
	if account, err := user.LookupId(strconv.Itoa(u.UID)); err == nil {
		ids, _ := account.GroupIds() // without them, a check is only stricter
		for _, id := range ids {
			if gid, err := strconv.ParseUint(id, 10, 32); err == nil {
				groups = append(groups, uint32(gid))
			}
		}
	}
	return groups
}

// Examine runs f so that unix.Access answers for the user. All other calls keep the rights of the
// process. It fails unless the process is root's or that user's. f must not start goroutines.
func (u User) Examine(f func()) error {
	if u.UID == os.Geteuid() {
		f()
		return nil
	}
	groups, done := u.groups(), make(chan error)
	go func() {
		// access(2) uses the real IDs, and these raw calls change them for one thread. Go discards
		// a thread that is still locked when its goroutine ends, so no other code runs on it.
		runtime.LockOSThread()
		if unix.Gettid() == os.Getpid() { // Go cannot discard the main thread
			done <- u.Examine(f)
			runtime.UnlockOSThread()
			return
		}
		_, _, errno := unix.RawSyscall(unix.SYS_SETGROUPS, uintptr(len(groups)), uintptr(unsafe.Pointer(&groups[0])), 0)
		if errno == 0 {
			_, _, errno = unix.RawSyscall(unix.SYS_SETRESGID, uintptr(u.GID), unchanged, unchanged)
		}
		if errno == 0 {
			_, _, errno = unix.RawSyscall(unix.SYS_SETRESUID, uintptr(u.UID), unchanged, unchanged)
		}
		if errno != 0 {
			done <- fmt.Errorf("cannot check the rights of user %s: %w", u, errno)
			return
		}
		f()
		done <- nil
	}()
	return <-done
}

// unchanged is the ID -1.
const unchanged = ^uintptr(0)

var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// Quote makes one word for a shell.
func Quote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
