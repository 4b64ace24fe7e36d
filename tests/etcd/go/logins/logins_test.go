// Tests of clients with old tokens. Each starts its own servers at the address that logins.sh provides.
package logins

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/clientv3"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// clientv3 and jetcd log in again after this error, and jetcd also after a watch that is cancelled with it.
const invalidToken = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"

// Any file is a key for HS256. It must be small, because etcd hashes it for each call.
const jwt = "--auth-token=jwt,sign-method=HS256,priv-key=LICENSE-MIT"

var programs = map[string][]string{
	"etcd":   {os.Getenv("REFERENCE_BIN_DIR") + "/etcd"},
	"raftkv": {os.Getenv("RAFTKV_BIN_DIR") + "/server", "etcd"},
}

var lastPort int32 = 2000

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func equal(t *testing.T, actual, expected any) {
	t.Helper()
	if actual != expected {
		t.Fatalf("expected %v, got %v", expected, actual)
	}
}

// A member with the user root, whose password is "secret".
type member struct {
	*testing.T
	ctx     context.Context
	address string
	flags   []string
	process *exec.Cmd
	plain   *grpc.ClientConn
}

func newMember(t *testing.T, program string, flag string) *member {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	port := atomic.AddInt32(&lastPort, 2)
	address, peer := fmt.Sprintf("%s:%d", os.Getenv("HOST"), port), fmt.Sprintf("http://127.0.0.1:%d", port+1)
	m := &member{T: t, ctx: ctx, address: address, flags: []string{
		flag, "--data-dir", filepath.Join(t.TempDir(), "data"), "--bcrypt-cost=4", "--log-level=error",
		"--listen-client-urls=http://" + address, "--advertise-client-urls=http://" + address,
		"--listen-peer-urls=" + peer, "--initial-advertise-peer-urls=" + peer, "--initial-cluster=default=" + peer,
	}}
	t.Cleanup(func() { cancel(); m.stop() })
	m.start(program)
	m.plain = must(grpc.Dial(address, grpc.WithInsecure(), grpc.WithDefaultCallOptions(grpc.WaitForReady(true))))
	anonymous := m.client("")
	must(anonymous.UserAdd(ctx, "root", "secret"))
	must(anonymous.UserGrantRole(ctx, "root", "root"))
	must(anonymous.AuthEnable(ctx))
	return m
}

func (m *member) start(program string) {
	command := programs[program]
	m.process = exec.Command(command[0], append(command[1:len(command):len(command)], m.flags...)...)
	m.process.Stderr = os.Stderr
	m.process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(m.process.Start())
	m.until(program+" is healthy", func() bool {
		response, err := http.Get("http://" + m.address + "/health")
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	})
}

// A graceful stop of etcd would wait for the open watches.
func (m *member) stop() {
	m.process.Process.Kill()
	m.process.Wait()
}

func (m *member) until(what string, holds func() bool) {
	for !holds() {
		if m.ctx.Err() != nil {
			m.Fatalf("never: %s", what)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (m *member) client(user string) *clientv3.Client {
	config := clientv3.Config{Endpoints: []string{m.address}, Context: m.ctx, Username: user, Password: "secret"}
	return must(clientv3.New(config))
}

// Returns a context whose calls keep one token, as those of jetcd do.
func (m *member) logIn() context.Context {
	login := must(pb.NewAuthClient(m.plain).Authenticate(m.ctx, &pb.AuthenticateRequest{Name: "root", Password: "secret"}))
	return metadata.AppendToOutgoingContext(m.ctx, "token", login.Token)
}

func (m *member) read(token context.Context) error {
	_, err := pb.NewKVClient(m.plain).Range(token, &pb.RangeRequest{Key: []byte("key")})
	return err
}

func create(stream pb.Watch_WatchClient) *pb.WatchResponse {
	request := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("key")}}
	check(stream.Send(&pb.WatchRequest{RequestUnion: request}))
	return must(stream.Recv())
}

func (m *member) watch(token context.Context) pb.Watch_WatchClient {
	stream := must(pb.NewWatchClient(m.plain).Watch(token))
	equal(m.T, create(stream).Canceled, false)
	return stream
}

func (m *member) cancels(stream pb.Watch_WatchClient) {
	m.Helper()
	response := create(stream)
	equal(m.T, fmt.Sprint(response.Created, response.Canceled, response.WatchId), "true true -1")
	equal(m.T, response.CancelReason, invalidToken)
}

func (m *member) refuses(token context.Context) {
	m.Helper()
	equal(m.T, fmt.Sprint(m.read(token)), invalidToken)
	m.cancels(must(pb.NewWatchClient(m.plain).Watch(token)))
}

// Starts a watch of etcdctl, which has a newer client than this program. The result waits for a line.
func (m *member) watchOfEtcdctl() func(line string) {
	command := exec.CommandContext(m.ctx, os.Getenv("REFERENCE_BIN_DIR")+"/etcdctl",
		"--endpoints", m.address, "--dial-timeout=1m", "--user=root:secret", "watch", "key", "--rev=1")
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	lines := bufio.NewScanner(must(command.StdoutPipe()))
	check(command.Start())
	return func(line string) {
		for lines.Text() != line {
			equal(m.T, lines.Scan(), true)
		}
	}
}

func TestClientsContinueAfterTheReplacement(t *testing.T) {
	for kind, flag := range map[string]string{"simple": "--auth-token=simple", "jwt": jwt + ",ttl=10m"} {
		flag := flag
		t.Run(kind, func(t *testing.T) {
			m := newMember(t, "etcd", flag)
			client, token, printed := m.client("root"), m.logIn(), m.watchOfEtcdctl()
			must(client.Put(m.ctx, "key", "before"))
			printed("before")
			m.stop()
			m.start("raftkv")
			m.refuses(token)
			equal(t, string(must(client.Get(m.ctx, "key")).Kvs[0].Value), "before")
			must(client.Put(m.ctx, "key", "after"))
			printed("after")
		})
	}
}

func TestAnExpiredToken(t *testing.T) {
	for program := range programs {
		for kind, flag := range map[string]string{"simple": "--auth-token-ttl=4", "jwt": jwt + ",ttl=4s"} {
			program, kind, flag := program, kind, flag
			t.Run(program+"/"+kind, func(t *testing.T) {
				m := newMember(t, program, flag)
				client, token := m.client("root"), m.logIn()
				watch, renewals := m.watch(token), must(pb.NewLeaseClient(m.plain).LeaseKeepAlive(token))
				check(renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
				must(renewals.Recv())

				// A use restarts only the time of a simple token. Logins of one second can share their token.
				first := time.Now()
				m.until("a later second", func() bool { return time.Since(first) > time.Second })
				used := m.logIn()
				m.until("both times have passed", func() bool { m.read(used); return time.Since(first) > 7*time.Second })
				equal(t, m.read(used) == nil, kind == "simple")

				m.refuses(token)
				must(client.Put(m.ctx, "key", "value"))
				equal(t, len(must(watch.Recv()).Events), 1)
				m.cancels(watch)
				check(renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
				_, err := renewals.Recv()
				equal(t, fmt.Sprint(err), invalidToken)
			})
		}
	}
}

func TestATokenAfterANewPassword(t *testing.T) {
	for program := range programs {
		program := program
		t.Run(program, func(t *testing.T) {
			m := newMember(t, program, "--auth-token=simple")
			client, token, printed := m.client("root"), m.logIn(), m.watchOfEtcdctl()
			must(client.Put(m.ctx, "key", "before"))
			printed("before")
			watch := m.watch(token)
			must(client.UserChangePassword(m.ctx, "root", "secret"))
			m.refuses(token)
			must(client.Put(m.ctx, "key", "after"))
			printed("after")
			// raftkv ends the open stream, with the code after which clients open another one.
			_, err := watch.Recv()
			equal(t, status.Code(err), map[string]codes.Code{"etcd": codes.OK, "raftkv": codes.Unavailable}[program])
		})
	}
}
