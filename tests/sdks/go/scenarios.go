package main

import (
	"fmt"
	"slices"

	broker "github.com/yandex-cloud/go-genproto/yandex/cloud/iot/broker/v1"
	iot "github.com/yandex-cloud/go-genproto/yandex/cloud/iot/devices/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	ycsdk "github.com/yandex-cloud/go-sdk"
	"github.com/yandex-cloud/go-sdk/pkg/requestid"
	"github.com/yandex-cloud/go-sdk/sdkresolvers"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
)

const password = "Passw0rdForDevice"

func (s session) createRegistry(name string) *iot.Registry {
	request := &iot.CreateRegistryRequest{FolderId: s.folder, Name: name}
	return s.done(s.sdk.IoT().Devices().Registry().Create(s.ctx, request)).(*iot.Registry)
}

func (s session) createDevice(registry *iot.Registry, name string) *iot.Device {
	request := &iot.CreateDeviceRequest{RegistryId: registry.Id, Name: name}
	return s.done(s.sdk.IoT().Devices().Device().Create(s.ctx, request)).(*iot.Device)
}

func (s session) registries() []*iot.Registry {
	request := &iot.ListRegistriesRequest{FolderId: s.folder}
	return must(s.sdk.IoT().Devices().Registry().RegistryIterator(s.ctx, request).TakeAll())
}

func (s session) resolve(resolver ycsdk.Resolver) string {
	check(s.sdk.Resolve(s.ctx, resolver))
	return resolver.ID()
}

// Each names what it logs in with: the SDK's fourth way asks the metadata service of a cloud.
func logins(s session) {
	ways := []ycsdk.Credentials{
		ycsdk.NewIAMTokenCredentials(s.plan.Token), ycsdk.OAuthToken(s.plan.Token), s.serviceAccount(),
	}
	for number, credentials := range ways {
		s.loggedIn(credentials).createRegistry(fmt.Sprint("way-", number))
	}
	equal(len(s.registries()), len(ways))
	stranger := s.loggedIn(ycsdk.NewIAMTokenCredentials("no-token-of-this-node"))
	_, err := stranger.sdk.IoT().Devices().Registry().List(s.ctx, &iot.ListRegistriesRequest{FolderId: s.folder})
	equal(status.Code(err), codes.Unauthenticated)
}

func devicesAndRegistries(s session) {
	registries, devices := s.sdk.IoT().Devices().Registry(), s.sdk.IoT().Devices().Device()
	registry := s.createRegistry("plant-7")
	device := s.createDevice(registry, "pump-1")
	inFolder := sdkresolvers.FolderID(s.folder)
	equal(s.resolve(sdkresolvers.DeviceRegistryResolver("plant-7", inFolder)), registry.Id)
	equal(s.resolve(sdkresolvers.DeviceResolver("pump-1", inFolder)), device.Id)

	s.done(devices.Update(s.ctx, &iot.UpdateDeviceRequest{
		DeviceId:     device.Id,
		UpdateMask:   &fieldmaskpb.FieldMask{Paths: []string{"topic_aliases"}},
		TopicAliases: map[string]string{"up": "$devices/{id}/events"},
	}))
	changed := must(devices.Get(s.ctx, &iot.GetDeviceRequest{DeviceId: device.Id}))
	equal(changed.Name, "pump-1")
	equal(changed.TopicAliases, map[string]string{"up": "$devices/" + device.Id + "/events"})

	s.done(registries.AddPassword(s.ctx, &iot.AddRegistryPasswordRequest{RegistryId: registry.Id, Password: password}))
	ofRegistry := must(registries.ListPasswords(s.ctx, &iot.ListRegistryPasswordsRequest{RegistryId: registry.Id}))
	equal(len(ofRegistry.Passwords), 1)
	adding := &iot.AddDeviceCertificateRequest{DeviceId: device.Id, CertificateData: s.plan.Certificate}
	added := s.done(devices.AddCertificate(s.ctx, adding)).(*iot.DeviceCertificate)
	ofDevice := must(devices.ListCertificates(s.ctx, &iot.ListDeviceCertificatesRequest{DeviceId: device.Id}))
	equal(ofDevice.Certificates[0].Fingerprint, added.Fingerprint)
	history := must(devices.ListOperations(s.ctx, &iot.ListDeviceOperationsRequest{DeviceId: device.Id})).Operations
	equal(len(history), 3)
	equal(must(s.sdk.Operation().Get(s.ctx, &operation.GetOperationRequest{OperationId: history[0].Id})).Done, true)

	event := &iot.PublishDeviceDataRequest{DeviceId: device.Id, Topic: "up", Data: []byte("21.5")}
	must(s.sdk.IoT().Data().DeviceData().Publish(s.ctx, event))
	topic := "$devices/" + device.Id + "/commands"
	command := &iot.PublishRegistryDataRequest{RegistryId: registry.Id, Topic: topic, Data: []byte("stop")}
	must(s.sdk.IoT().Data().RegistryData().Publish(s.ctx, command))

	s.done(devices.Delete(s.ctx, &iot.DeleteDeviceRequest{DeviceId: device.Id}))
	s.done(registries.Delete(s.ctx, &iot.DeleteRegistryRequest{RegistryId: registry.Id}))
	equal(len(s.registries()), 0)
}

func brokers(s session) {
	service := s.sdk.IoT().Broker().Broker()
	request := &broker.CreateBrokerRequest{FolderId: s.folder, Name: "home", Password: password}
	created := s.done(service.Create(s.ctx, request)).(*broker.Broker)
	equal(s.resolve(sdkresolvers.BrokerResolver("home", sdkresolvers.FolderID(s.folder))), created.Id)
	passwords := must(service.ListPasswords(s.ctx, &broker.ListBrokerPasswordsRequest{BrokerId: created.Id})).Passwords
	equal(len(passwords), 1)
	deletion := &broker.DeleteBrokerPasswordRequest{BrokerId: created.Id, PasswordId: passwords[0].Id}
	s.done(service.DeletePassword(s.ctx, deletion))
	s.done(service.Delete(s.ctx, &broker.DeleteBrokerRequest{BrokerId: created.Id}))
	_, err := service.Get(s.ctx, &broker.GetBrokerRequest{BrokerId: created.Id})
	equal(status.Code(err), codes.NotFound)
}

func pages(s session) {
	registry := s.createRegistry("many")
	var created, listed []string
	for number := range 25 {
		created = append(created, s.createDevice(registry, fmt.Sprint("pump-", number)).Id)
	}
	request := &iot.ListDevicesRequest{Id: &iot.ListDevicesRequest_RegistryId{RegistryId: registry.Id}, PageSize: 10}
	iterator := s.sdk.IoT().Devices().Device().DeviceIterator(s.ctx, request)
	for iterator.Next() {
		listed = append(listed, iterator.Value().Id)
	}
	check(iterator.Error())
	slices.Sort(created)
	slices.Sort(listed)
	equal(listed, created)
}

func idempotency(s session) {
	s.ctx = metadata.AppendToOutgoingContext(s.ctx, "idempotency-key", "0b5e3f0e-7a39-4f55-9d0c-1f1c2b3a4d5e")
	equal(s.createRegistry("once").Id, s.createRegistry("once").Id)
	equal(len(s.registries()), 1)
}

// The SDK prints the server's request id with each error, so that the call can be looked up.
func failures(s session) {
	registries := s.sdk.IoT().Devices().Registry()
	s.createRegistry("taken")
	_, missing := registries.Get(s.ctx, &iot.GetRegistryRequest{RegistryId: "are00000000000000000"})
	_, taken := registries.Create(s.ctx, &iot.CreateRegistryRequest{FolderId: s.folder, Name: "taken"})
	_, invalid := registries.Create(s.ctx, &iot.CreateRegistryRequest{FolderId: s.folder, Name: "no name!"})
	expected := map[codes.Code]error{codes.NotFound: missing, codes.AlreadyExists: taken, codes.InvalidArgument: invalid}
	for code, err := range expected {
		equal(status.Code(err), code)
		if ids, _ := requestid.RequestIDsFromError(err); ids == nil || ids.ServerRequestID == "" {
			check(fmt.Errorf("the SDK finds no x-request-id in: %w", err))
		}
	}
}
