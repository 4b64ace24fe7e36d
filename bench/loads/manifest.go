package main

import (
	"math/rand"
	"strings"
)

// The parts of a Pod of a Deployment, as JSON. Each `#` becomes a random hexadecimal digit.
const (
	podStart = `{"kind":"Pod","apiVersion":"v1","metadata":{"name":"web-##########-#####","generateName":"web-##########-",` +
		`"namespace":"team-########","uid":"########-####-####-####-############","creationTimestamp":"2026-0#-1#T1#:2#:3#Z",` +
		`"labels":{"app.kubernetes.io/name":"web","pod-template-hash":"##########"},"ownerReferences":[{"apiVersion":"apps/v1",` +
		`"kind":"ReplicaSet","name":"web-##########","uid":"########-####-####-####-############","controller":true,` +
		`"blockOwnerDeletion":true}]},"spec":{"restartPolicy":"Always","terminationGracePeriodSeconds":30,` +
		`"dnsPolicy":"ClusterFirst","serviceAccountName":"default","nodeName":"node-######","schedulerName":"default-scheduler",` +
		`"tolerations":[{"key":"node.kubernetes.io/not-ready","operator":"Exists","effect":"NoExecute","tolerationSeconds":300},` +
		`{"key":"node.kubernetes.io/unreachable","operator":"Exists","effect":"NoExecute","tolerationSeconds":300}],"containers":[`
	container = `{"name":"part-####","image":"images.example/shop/part-####:1.##.#","ports":[{"containerPort":80##,` +
		`"protocol":"TCP"}],"env":[{"name":"SETTING_####","value":"################"}],"resources":{"limits":{"memory":"###Mi"},` +
		`"requests":{"cpu":"##m"}},"volumeMounts":[{"name":"kube-api-access-#####","readOnly":true,` +
		`"mountPath":"/var/run/secrets/kubernetes.io/serviceaccount"}],"terminationMessagePath":"/dev/termination-log",` +
		`"imagePullPolicy":"IfNotPresent"},`
	podStatus = `]},"status":{"phase":"Running","hostIP":"10.#.##.##","podIP":"10.##.##.##","qosClass":"Burstable","conditions":[` +
		`{"type":"Initialized","status":"True","lastTransitionTime":"2026-0#-1#T1#:2#:3#Z"},` +
		`{"type":"Ready","status":"True","lastTransitionTime":"2026-0#-1#T1#:2#:3#Z"},` +
		`{"type":"PodScheduled","status":"True","lastTransitionTime":"2026-0#-1#T1#:2#:3#Z"}],"containerStatuses":[`
	containerStatus = `{"name":"part-####","state":{"running":{"startedAt":"2026-0#-1#T1#:2#:3#Z"}},"ready":true,"restartCount":#,` +
		`"imageID":"images.example/shop/part-####@sha256:################################################################",` +
		`"containerID":"containerd://################################################################","started":true},`
	podFields       = `]},"managedFields":[{"manager":"kube-controller-manager","operation":"Update","fieldsV1":{"f:containers":{`
	containerFields = `"k:{\"name\":\"part-####\"}":{".":{},"f:env":{},"f:image":{},"f:imagePullPolicy":{},"f:name":{},` +
		`"f:ports":{},"f:resources":{".":{},"f:limits":{},"f:requests":{}},"f:terminationMessagePath":{}},`
	podEnd = `}}}]}`
)

// Words for the names and values of environment variables.
var words = strings.Fields(`access account address admin agent alert api archive audit auth backend backup batch billing
	broker bucket buffer cache catalog cert channel checkout client cluster collector config connect consumer cookie
	customer database debug default delivery domain driver edge email enabled endpoint engine event export feature
	filter format gateway grpc health host http identity image import index ingest internal interval inventory invoice
	java kafka ledger level limit listen locale log max media memory metrics mode mysql network notify oauth order otel
	partner password path payment policy pool port postgres prefix primary profile proxy public queue rate redis region
	replica report request retry route runtime sample schema search secret server service session shard shipping size
	socket source storage stream tenant thread timeout tls token topic trace upload url user vault version worker zone`)

// variables returns about that many bytes of environment variables and of their managed fields.
func variables(bytes int) (spec, fields []byte) {
	state := rand.Uint64() | 1
	next := func(n int) int {
		state = xorshift(state)
		return int(state >> 33 % uint64(n))
	}
	word := func() string { return words[next(len(words))] }
	spec, fields = make([]byte, 0, bytes), make([]byte, 0, bytes)
	add := func(to *[]byte, parts ...string) {
		for _, part := range parts {
			*to = append(*to, part...)
		}
	}
	for len(spec)+len(fields) < bytes {
		name, field := strings.ToUpper(word()+"_"+word()+"_"+word()), `"f:value":{}`
		add(&spec, `{"name":"`, name)
		switch next(5) {
		case 0:
			add(&spec, `","valueFrom":{"secretKeyRef":{"name":"`, word(), "-", word(), `-######","key":"`, word(), `"}}},`)
			field = `"f:valueFrom":{".":{},"f:secretKeyRef":{}}`
		case 1:
			add(&spec, `","value":"https://`, word(), "-", word(), ".", word(), `.svc.cluster.local:8###/`, word(), `"},`)
		case 2:
			add(&spec, `","value":"####"},`)
		default:
			add(&spec, `","value":"`, word(), ",", word(), `"},`)
		}
		add(&fields, `"k:{\"name\":\"`, name, `\"}":{".":{},"f:name":{},`, field, `},`)
	}
	return spec, fields
}

// manifest returns a text like a Pod of about that size. Containers fill a small one. A large one has 4 to 7
// containers, and environment variables as the rest.
func manifest(bytes int) string {
	const fixed, each = len(podStart + podStatus + podFields + podEnd), len(container + containerStatus + containerFields)
	n := (bytes - fixed + each/2) / each
	var spec, fields []byte
	if most := 4 + rand.Intn(4); n > most {
		n = most
		spec, fields = variables(bytes - fixed - n*each)
	}
	text := make([]byte, 0, bytes+each)
	text = append(append(text, podStart+strings.Repeat(container, n)...), spec...)
	text = append(text, podStatus+strings.Repeat(containerStatus, n)+podFields+strings.Repeat(containerFields, n)...)
	text = append(append(text, fields...), podEnd...)
	var digits uint64
	for i, c := range text {
		if c == '#' {
			if digits < 16 {
				digits = rand.Uint64() | 1<<60
			}
			text[i], digits = "0123456789abcdef"[digits%16], digits/16
		}
	}
	return string(text)
}
