package audit

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/user"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
)

var _ api.LocalUserNamer = (*Log)(nil)

// noLogin is the login UID of a process that no user's session has started.
const noLogin = "4294967295"

// localUser holds two UIDs: that of a process, and that of its login session, which sudo and su keep.
type localUser struct{ effective, login string }

type localUserKey struct{}

// WithLocalUser is an http.Server.ConnContext that notes who has connected to a unix socket.
func WithLocalUser(ctx context.Context, c net.Conn) context.Context {
	socket, ok := c.(*net.UnixConn)
	if !ok {
		return ctx
	}
	var peer *unix.Ucred
	raw, err := socket.SyscallConn()
	if err != nil || raw.Control(func(fd uintptr) { peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) }) != nil || err != nil {
		return ctx
	}
	login, _ := os.ReadFile(fmt.Sprintf("/proc/%d/loginuid", peer.Pid)) // the process may be hidden
	return context.WithValue(ctx, localUserKey{}, localUser{strconv.FormatUint(uint64(peer.Uid), 10), string(login)})
}

// LocalUser names the user that WithLocalUser has noted, or is empty.
func (*Log) LocalUser(ctx context.Context) string {
	switch u, ok := ctx.Value(localUserKey{}).(localUser); {
	case !ok:
		return ""
	case u.login == "", u.login == noLogin, u.login == u.effective:
		return userName(u.effective)
	default:
		return userName(u.login) + " as " + userName(u.effective)
	}
}

func userName(uid string) string {
	if u, err := user.LookupId(uid); err == nil {
		return u.Username
	}
	return "uid " + uid
}
