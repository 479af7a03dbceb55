// Package contract implements the driver protocol for the Go drivers. See README.md in this folder.
package contract

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"time"
)

// Security holds the settings of DRIVER_SECURITY. TLS is nil without it.
var Security = readSecurity()

type security struct {
	Authority, Certificate, Key, Mechanism, User, Password, Token string

	TLS *tls.Config `json:"-"`
}

func readSecurity() (it security) {
	text := os.Getenv("DRIVER_SECURITY")
	if text == "" {
		return it
	}
	must := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	must(json.Unmarshal([]byte(text), &it))
	authority, err := os.ReadFile(it.Authority)
	must(err)
	it.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
	it.TLS.RootCAs.AppendCertsFromPEM(authority)
	if it.Key != "" {
		pair, err := tls.LoadX509KeyPair(it.Certificate, it.Key)
		must(err)
		it.TLS.Certificates = []tls.Certificate{pair}
	}
	return it
}

// Record is the harness's representation of a record. A nil key or value is null.
type Record struct {
	Partition int32       `json:"partition"`
	Offset    int64       `json:"offset"`
	Key       *string     `json:"key"`
	Value     *string     `json:"value"`
	Headers   [][2]string `json:"headers"`
	Timestamp int64       `json:"timestamp"`
}

// Request holds the fields of all request types. Do determines which of them are used.
type Request struct {
	Do         string     `json:"do"`
	Topic      string     `json:"topic"`
	Partition  int32      `json:"partition"`
	Codec      string     `json:"codec"`
	Idempotent bool       `json:"idempotent"`
	Records    []Record   `json:"records"`
	Reads      [][2]int64 `json:"reads"`
	Timestamps []int64    `json:"timestamps"`
	Group      string     `json:"group"`
	Assignor   string     `json:"assignor"`
	Instance   *string    `json:"instance"`
	SessionMs  int        `json:"session_ms"`
	Offsets    [][2]int64 `json:"offsets"`

	Pattern         string `json:"pattern"`
	Count           int    `json:"count"`
	TransactionalID string `json:"transactional_id"`
	Value           string `json:"value"`
}

// Client executes the harness's requests with one client library.
type Client interface {
	Produce(Request) error
	Fetch(Request) ([][]Record, error)
	Times(Request) ([]int64, error)
	Topics() ([]string, error)
	Match(Request) ([][2]string, error)
	Transact(Request) error
	Join(Request) (Member, error)
}

// Member is a group member. Commit takes pairs of partition and offset, or nil for everything delivered so far.
type Member interface {
	Commit(offsets [][2]int64) error
	Leave() error
}

// Serve handles requests until standard input is closed.
func Serve(client Client, module string) {
	var member Member
	input := bufio.NewScanner(os.Stdin)
	input.Buffer(nil, 64<<20)
	for input.Scan() {
		var request Request
		reply := map[string]any{}
		err := json.Unmarshal(input.Bytes(), &request)
		if err == nil {
			switch request.Do {
			case "version":
				reply["version"] = version(module)
			case "produce":
				err = client.Produce(request)
			case "fetch":
				reply["reads"], err = client.Fetch(request)
			case "times":
				reply["offsets"], err = client.Times(request)
			case "topics":
				reply["topics"], err = client.Topics()
			case "match":
				reply["records"], err = client.Match(request)
			case "transact":
				err = client.Transact(request)
			case "join":
				member, err = client.Join(request)
			case "commit":
				err = member.Commit(request.Offsets)
			case "leave":
				err = member.Leave()
			default:
				err = fmt.Errorf("unknown request %q", request.Do)
			}
		}
		if err != nil {
			emit(map[string]any{"error": err.Error()})
		} else {
			emit(map[string]any{"reply": reply})
		}
	}
}

var output sync.Mutex

func emit(message map[string]any) {
	line, err := json.Marshal(message)
	if err != nil {
		panic(err)
	}
	output.Lock()
	defer output.Unlock()
	os.Stdout.Write(append(line, '\n'))
}

func version(module string) string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, dependency := range info.Deps {
			if dependency.Path == module {
				return dependency.Version
			}
		}
	}
	return "unknown"
}

// Text converts a key or value to the harness's representation.
func Text(data []byte) *string {
	if data == nil {
		return nil
	}
	text := string(data)
	return &text
}

// Data is the inverse of Text.
func Data(text *string) []byte {
	if text == nil {
		return nil
	}
	return append([]byte{}, *text...)
}

// Failed reports a fatal error of the member to the harness.
func Failed(err error) {
	emit(map[string]any{"event": "failed", "error": err.Error()})
}

// Assignment tracks a member's partitions and its position in each.
type Assignment struct {
	lock      sync.Mutex
	owned     map[int32]bool
	positions map[int32]int64
}

// NewAssignment returns an empty assignment.
func NewAssignment() *Assignment {
	return &Assignment{owned: map[int32]bool{}, positions: map[int32]int64{}}
}

// Gain adds partitions and reports the new assignment.
func (assignment *Assignment) Gain(partitions []int32, generation int32) {
	assignment.lock.Lock()
	defer assignment.lock.Unlock()
	for _, partition := range partitions {
		assignment.owned[partition] = true
	}
	assignment.report(generation)
}

// Lose removes partitions and reports the new assignment.
func (assignment *Assignment) Lose(partitions []int32, generation int32) {
	assignment.lock.Lock()
	defer assignment.lock.Unlock()
	for _, partition := range partitions {
		delete(assignment.owned, partition)
		delete(assignment.positions, partition)
	}
	assignment.report(generation)
}

// Owned returns the partitions in ascending order.
func (assignment *Assignment) Owned() []int32 {
	assignment.lock.Lock()
	defer assignment.lock.Unlock()
	return assignment.list()
}

func (assignment *Assignment) list() []int32 {
	partitions := []int32{}
	for partition := range assignment.owned {
		partitions = append(partitions, partition)
	}
	slices.Sort(partitions)
	return partitions
}

func (assignment *Assignment) report(generation int32) {
	emit(map[string]any{
		"event": "owned", "partitions": assignment.list(), "generation": generation, "at": time.Now().UnixMicro(),
	})
}

// Deliver reports a record to the harness if its partition is still owned.
func (assignment *Assignment) Deliver(partition int32, offset int64, value []byte) {
	assignment.lock.Lock()
	defer assignment.lock.Unlock()
	if assignment.owned[partition] {
		assignment.positions[partition] = offset + 1
		emit(map[string]any{"event": "records", "records": [][3]any{{partition, offset, string(value)}}})
	}
}

// Positions returns the offsets to commit: the given ones, or the current positions if offsets is nil.
func (assignment *Assignment) Positions(offsets [][2]int64) map[int32]int64 {
	assignment.lock.Lock()
	defer assignment.lock.Unlock()
	commits := map[int32]int64{}
	if offsets == nil {
		for partition, offset := range assignment.positions {
			commits[partition] = offset
		}
	}
	for _, pair := range offsets {
		commits[int32(pair[0])] = pair[1]
	}
	return commits
}
