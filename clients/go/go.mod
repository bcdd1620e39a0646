module example.org/rm/clients/go

go 1.19
