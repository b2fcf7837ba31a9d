// Uses a node as a program for Yandex IoT Core does: with the unmodified SDK and another endpoint.
//
// The argument names a scenario. Standard input has the plan as JSON, and SSL_CERT_FILE names the node's CA.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"reflect"
	"time"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	ycsdk "github.com/yandex-cloud/go-sdk"
	"github.com/yandex-cloud/go-sdk/iamkey"
	"github.com/yandex-cloud/go-sdk/pkg/requestid"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

type plan struct {
	Endpoint string
	Token    string
	// A key of a service account, as `yc iam key create` writes it.
	Key json.RawMessage
	// A certificate in PEM that nobody owns yet.
	Certificate string
}

// An SDK that is logged in, and the folder that a scenario has to itself.
type session struct {
	ctx    context.Context
	sdk    *ycsdk.SDK
	plan   plan
	folder string
}

var scenarios = map[string]func(session){
	"logins":      logins,
	"devices":     devicesAndRegistries,
	"brokers":     brokers,
	"pages":       pages,
	"idempotency": idempotency,
	"errors":      failures,
}

func main() {
	log.SetFlags(log.Lshortfile)
	var given plan
	check(json.NewDecoder(os.Stdin).Decode(&given))
	// Without an endpoint the SDK would call the original service.
	if len(os.Args) != 2 || scenarios[os.Args[1]] == nil || given.Endpoint == "" {
		log.Fatal("expected the name of a scenario, and a plan with an endpoint")
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	start := session{ctx: ctx, plan: given, folder: os.Args[1]}
	scenarios[os.Args[1]](start.loggedIn(ycsdk.NewIAMTokenCredentials(given.Token)))
}

func (s session) loggedIn(credentials ycsdk.Credentials) session {
	config := ycsdk.Config{Credentials: credentials, Endpoint: s.plan.Endpoint}
	// The Terraform provider installs this interceptor too.
	s.sdk = must(ycsdk.Build(s.ctx, config, grpc.WithChainUnaryInterceptor(requestid.Interceptor())))
	return s
}

func (s session) serviceAccount() ycsdk.Credentials {
	return must(ycsdk.ServiceAccountKey(must(iamkey.ReadFromJSONBytes(s.plan.Key))))
}

// Waits for an operation as the SDK's examples do, and returns its response.
func (s session) done(started *operation.Operation, err error) proto.Message {
	wrapped, err := s.sdk.WrapOperation(started, err)
	failOn(err)
	failOn(wrapped.Wait(s.ctx))
	response, err := wrapped.Response()
	failOn(err)
	return response
}

func check(err error) {
	failOn(err)
}

func must[T any](value T, err error) T {
	failOn(err)
	return value
}

func equal[T any](got, expected T) {
	if !reflect.DeepEqual(got, expected) {
		failOn(fmt.Errorf("expected %v, got %v", expected, got))
	}
}

// Ends the program, naming the line that called its caller.
func failOn(err error) {
	if err != nil {
		_ = log.Output(3, err.Error())
		os.Exit(1)
	}
}
