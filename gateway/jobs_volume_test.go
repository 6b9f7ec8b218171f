package gateway

var volumeJobCases = jobCases{}
