package vltava

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
)

// supervisor is `vltava cluster --control`, which answers each line with one line.
type supervisor struct {
	key     string
	ready   []byte
	command *exec.Cmd
	wait    func() error
	stderr  bytes.Buffer

	mutex  sync.Mutex
	input  io.Writer
	output *bufio.Reader
}

type reply struct {
	NodeID   int      `json:"node_id"`
	Logs     string   `json:"logs"`
	Warnings []string `json:"warnings"`
	Error    string   `json:"error"`
}

var (
	sharedMutex sync.Mutex
	shared      = map[string]*supervisor{}
)

func startSupervisor(arguments []string) (*supervisor, error) {
	command := exec.Command(binary(), append([]string{"cluster", "--temporary", "--control"}, arguments...)...)
	s := &supervisor{key: keyOf(arguments), command: command, wait: sync.OnceValue(command.Wait)}
	command.Stderr = &s.stderr
	input, inputErr := command.StdinPipe()
	output, outputErr := command.StdoutPipe()
	if err := errors.Join(inputErr, outputErr); err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, fmt.Errorf("%w; set VLTAVA_BINARY to the path of the program", err)
	}
	s.input, s.output = input, bufio.NewReader(output)
	var err error
	s.ready, err = s.read()
	return s, err
}

func sharedSupervisor(arguments []string) (*supervisor, error) {
	sharedMutex.Lock()
	defer sharedMutex.Unlock()
	if s := shared[keyOf(arguments)]; s != nil {
		return s, nil
	}
	s, err := startSupervisor(arguments)
	if err == nil {
		shared[s.key] = s
	}
	return s, err
}

func keyOf(arguments []string) string {
	return strings.Join(arguments, "\x00")
}

// describe fills in the cluster's addresses, and returns the warnings about its settings.
func (s *supervisor) describe(cluster *Cluster) ([]string, error) {
	var answer reply
	err := errors.Join(json.Unmarshal(s.ready, cluster), json.Unmarshal(s.ready, &answer))
	return answer.Warnings, err
}

func (s *supervisor) call(words ...any) (reply, error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	// If the write fails, the read reports that the process has exited.
	_, _ = fmt.Fprintln(s.input, strings.ReplaceAll(fmt.Sprintln(words...), "\n", " "))
	var answer reply
	line, err := s.read()
	if err == nil {
		err = json.Unmarshal(line, &answer)
	}
	if answer.Error != "" {
		err = errors.New(answer.Error)
	}
	return answer, err
}

func (s *supervisor) read() ([]byte, error) {
	line, err := s.output.ReadBytes('\n')
	if err != nil {
		_ = s.wait()
		return nil, fmt.Errorf("the cluster has exited (%v):\n%s", s.command.ProcessState, s.stderr.String())
	}
	return line, nil
}

// recoverOrDiscard gives the next test a new cluster instead of one that does not recover.
func (s *supervisor) recoverOrDiscard() {
	if _, err := s.call("recover"); err != nil {
		sharedMutex.Lock()
		defer sharedMutex.Unlock()
		if shared[s.key] == s {
			delete(shared, s.key)
		}
		s.stop()
	}
}

func (s *supervisor) stop() {
	_ = s.command.Process.Signal(syscall.SIGTERM)
	_ = s.wait()
}

// binary returns VLTAVA_BINARY, or else the program of this module. That cannot be found with -trimpath or from a
// vendor directory, which leaves the one on the PATH.
func binary() string {
	if named := os.Getenv("VLTAVA_BINARY"); named != "" {
		return named
	}
	_, source, _, _ := runtime.Caller(0)
	own := filepath.Join(filepath.Dir(source), "bin", "vltava")
	if _, err := os.Stat(own); err == nil {
		return own
	}
	return "vltava"
}
