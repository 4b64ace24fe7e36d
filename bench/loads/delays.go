package main

import (
	"io"
	"net"
	"os/exec"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// sleepUntil blocks a thread, because the timers of Go can be a millisecond late.
func sleepUntil(due time.Time) {
	for left := time.Until(due); left > 0; left = time.Until(due) {
		pause := unix.NsecToTimespec(int64(left))
		// The loop continues an interrupted sleep.
		_ = unix.Nanosleep(&pause, nil)
	}
}

// A link is a TCP proxy that adds a round trip time, also to the handshake. It does not limit the bandwidth.
type link struct {
	net.Listener
	target    string
	roundTrip time.Duration
}

func newLink(target string, roundTrip time.Duration) *link {
	l := &link{must(net.Listen("tcp", freeAddress())), target, roundTrip}
	go func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			go l.serve(near)
		}
	}()
	return l
}

func (l *link) serve(near net.Conn) {
	time.Sleep(l.roundTrip)
	far, err := net.Dial("tcp", l.target)
	if err != nil {
		_ = near.Close()
		return
	}
	go l.carry(far, near)
	l.carry(near, far)
}

// carry copies one direction, and closes the receiver after the last bytes.
func (l *link) carry(from io.Reader, to io.WriteCloser) {
	type packet struct {
		due   time.Time
		bytes []byte
	}
	inFlight := make(chan packet, 4096)
	go func() {
		defer close(inFlight)
		buffer := make([]byte, 256<<10)
		for {
			n, err := from.Read(buffer)
			inFlight <- packet{time.Now().Add(l.roundTrip / 2), append([]byte{}, buffer[:n]...)}
			if err != nil {
				return
			}
		}
	}()
	for p := range inFlight {
		sleepUntil(p.due)
		// The other direction notices a broken connection, and ends this one.
		_, _ = to.Write(p.bytes)
	}
	_ = to.Close()
}

// The interface of seccomp_unotify(2).
const (
	seccompSetFilter   = 1
	seccompNewListener = 1 << 3
	seccompAllow       = 0x7fff0000
	seccompNotify      = 0x7fc00000
	seccompReceive     = 0xc0502100
	seccompSend        = 0xc0182101
	seccompContinue    = 1
)

// A starter starts a process.
type starter func(*exec.Cmd) error

// delaying returns a starter whose processes wait before each of the system calls. The kernel reports only these calls
// to this program, so the others keep their speed, and static programs are delayed too. It needs Linux 5.5.
func delaying(delay time.Duration, calls ...uint32) starter {
	commands, results := make(chan *exec.Cmd), make(chan error)
	go func() {
		// The filter belongs to this thread and its children. The end of the thread would kill them.
		runtime.LockOSThread()
		go delayReported(reportCalls(calls), delay)
		for command := range commands {
			results <- command.Start()
		}
	}()
	return func(command *exec.Cmd) error {
		commands <- command
		return <-results
	}
}

// reportCalls installs a filter in the current thread, and returns the file that reports the calls.
func reportCalls(calls []uint32) uintptr {
	// The first word of the input is the number of the call.
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}}
	for _, call := range calls {
		filter = append(filter, unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: call, Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET, K: seccompNotify})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET, K: seccompAllow})
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	check(unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
	reports, _, errno := unix.Syscall(unix.SYS_SECCOMP, seccompSetFilter, seccompNewListener, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		check(errno)
	}
	return reports
}

func delayReported(reports uintptr, delay time.Duration) {
	for {
		var report [10]uint64
		// Both requests fail if a signal has interrupted the call. The kernel then reports it again.
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, reports, seccompReceive, uintptr(unsafe.Pointer(&report))); errno != 0 {
			continue
		}
		go func(id uint64, due time.Time) {
			sleepUntil(due)
			response := struct {
				id, value    uint64
				errno, flags uint32
			}{id: id, flags: seccompContinue}
			_, _, _ = unix.Syscall(unix.SYS_IOCTL, reports, seccompSend, uintptr(unsafe.Pointer(&response)))
		}(report[0], time.Now().Add(delay))
	}
}
