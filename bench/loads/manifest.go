package main

import (
	"fmt"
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

// manifest returns a text like a Pod, with as many containers as come closest to the size.
func manifest(bytes int) string {
	const fixed, each = len(podStart + podStatus + podFields + podEnd), len(container + containerStatus + containerFields)
	n := (bytes - fixed + each/2) / each
	text := []byte(fmt.Sprint(podStart, strings.Repeat(container, n), podStatus, strings.Repeat(containerStatus, n),
		podFields, strings.Repeat(containerFields, n), podEnd))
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
