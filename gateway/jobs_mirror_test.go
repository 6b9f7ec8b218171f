package gateway

var mirrorJobCases = jobCases{}
